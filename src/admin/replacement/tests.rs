use super::*;

const N2: NodeId = NodeId(2);
const OLD_DISK: Incarnation = Incarnation(0xA);
const NEW: Incarnation = Incarnation(0xB);

fn identity(incarnation: Incarnation, generation: u64, refused: &[Incarnation]) -> MemberIdentity {
    let (up, refused) = (false, refused.to_vec());
    MemberIdentity { node: N2, up, incarnation: Some(incarnation), generation, refused }
}

fn rejection_reason(refused: Result<Incarnation, GroupRefusal>) -> GroupError {
    refused.expect_err("refused").reason
}

#[test]
fn sole_rejected_incarnation_is_chosen_and_several_need_a_name() {
    let third = Incarnation(0xC);
    assert_eq!(choose_incarnation(&identity(OLD_DISK, 0, &[NEW]), None), Ok(NEW));
    let ambiguous = choose_incarnation(&identity(OLD_DISK, 0, &[NEW, third]), None);
    assert_eq!(rejection_reason(ambiguous), GroupError::Invalid);
    assert_eq!(choose_incarnation(&identity(OLD_DISK, 0, &[NEW, third]), Some(third)), Ok(third));
    let unknown = choose_incarnation(&identity(OLD_DISK, 0, &[NEW]), Some(third));
    assert_eq!(rejection_reason(unknown), GroupError::Invalid);
    let unchanged = choose_incarnation(&identity(OLD_DISK, 0, &[]), None);
    assert_eq!(rejection_reason(unchanged), GroupError::NoChange);
    let resumed = choose_incarnation(&identity(NEW, 1, &[]), None);
    assert_eq!(resumed, Ok(NEW), "an interrupted one goes on");
    assert_eq!(choose_incarnation(&identity(NEW, 1, &[]), Some(NEW)), Ok(NEW));
    assert_eq!(choose_incarnation(&identity(NEW, 1, &[third]), None), Ok(third), "lost once more");
    let alive = MemberIdentity { up: true, ..identity(OLD_DISK, 0, &[NEW]) };
    assert_eq!(rejection_reason(choose_incarnation(&alive, None)), GroupError::NodeUp);
    let back = MemberIdentity { refused: Vec::new(), ..alive };
    assert_eq!(choose_incarnation(&back, None), Ok(OLD_DISK), "groups may have put it out");
}

#[test]
fn old_incarnation_is_out_only_once_its_removal_is_committed() {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
    let before =
        GroupMembers { committed: true, voters: nodes(&[1, 2, 3]), ..GroupMembers::default() };
    let joint = GroupMembers {
        voters: nodes(&[1, 3]),
        outgoing: nodes(&[1, 2, 3]),
        learners: nodes(&[2]),
        voters_next: nodes(&[1, 2, 3]),
        incarnations: [(N2, NEW)].into(),
        ..before.clone()
    };
    let staged = GroupMembers { outgoing: Vec::new(), ..joint.clone() };
    let promoted = GroupMembers {
        outgoing: nodes(&[1, 3]),
        voters: nodes(&[1, 2, 3]),
        learners: Vec::new(),
        voters_next: Vec::new(),
        ..joint.clone()
    };
    let done = GroupMembers { outgoing: Vec::new(), ..promoted.clone() };
    let uncommitted = |members: &GroupMembers| GroupMembers { committed: false, ..members.clone() };
    for (members, step) in [
        (&before, ReplacementStep::Begun),
        (&joint, ReplacementStep::Begun),
        (&uncommitted(&staged), ReplacementStep::Begun),
        (&staged, ReplacementStep::OldOut),
        (&uncommitted(&promoted), ReplacementStep::OldOut),
        (&promoted, ReplacementStep::OldOut),
        (&uncommitted(&done), ReplacementStep::OldOut),
        (&done, ReplacementStep::Done),
    ] {
        assert_eq!(current_step(members, N2, NEW), step, "{members:?}");
        assert_eq!(current_step(members, N2, OLD_DISK), ReplacementStep::Begun, "{members:?}");
    }
}

#[test]
fn replacement_is_not_done_while_the_accepted_node_is_down() {
    let group =
        GroupReplacementProgress { group: GroupId(1), step: ReplacementStep::Done, trouble: None };
    let groups = vec![group];
    let done = ReplacementProgress { node: N2, incarnation: NEW, accepted: true, up: true, groups };
    assert!(done.is_done());
    assert!(!ReplacementProgress { up: false, ..done.clone() }.is_done());
    assert!(!ReplacementProgress { accepted: false, ..done }.is_done());
}
