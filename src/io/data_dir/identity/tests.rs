use sunstar_base::NodeId;

use super::*;

/// Returns a temporary directory, and a configuration whose data directory will be created inside it.
fn temp_config() -> (tempfile::TempDir, NodeConfig) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data_dir = directory.path().join("deep/data");
    (directory, NodeConfig { data_dir, ..NodeConfig::default() })
}

#[test]
fn directory_is_formatted_once_and_recognized_on_reopen() {
    let (_directory, config) = temp_config();
    let first = DataDir::open(&config).expect("a first start");
    assert!(first.newly_formatted);
    assert!(first.layout().core_dir(1).is_dir());
    let superblock = first.superblock();
    drop(first);
    DataDir::check(&config).expect("unlocked and ours");
    let second = DataDir::open(&config).expect("a second start");
    assert!(!second.newly_formatted);
    assert_eq!(second.superblock(), superblock);
}

#[test]
fn a_directory_in_use_is_refused() {
    let (_directory, config) = temp_config();
    let locked = DataDir::open(&config).expect("a first start");
    assert!(matches!(DataDir::open(&config), Err(DataDirError::Locked { .. })));
    assert!(matches!(DataDir::check(&config), Err(DataDirError::Locked { .. })));
    drop(locked);
    DataDir::open(&config).expect("free again");
}

#[test]
fn foreign_directory_is_rejected_naming_the_mismatch() {
    use DataDirError::{
        BelongsToOtherCluster, BelongsToOtherNode, JoinOnInitialNode, SettingChanged,
    };
    let (_directory, ours) = temp_config();
    DataDir::open(&ours).expect("a first start");
    let open = |change: &dyn Fn(&mut NodeConfig)| {
        let mut config = ours.clone();
        change(&mut config);
        DataDir::open(&config).expect_err("it differs")
    };
    let error = open(&|config| config.cluster = ClusterId(8));
    assert!(matches!(error, BelongsToOtherCluster { found: 7, expected: 8, .. }));
    let error = open(&|config| config.node = NodeId(2));
    assert!(matches!(error, BelongsToOtherNode { found: NodeId(1), expected: NodeId(2), .. }));
    let error = open(&|config| config.initial_groups = 3);
    assert!(matches!(error, SettingChanged { setting: "--groups", found: 2, expected: 3, .. }));
    let error = open(&|config| config.initial_groups = 0);
    assert!(matches!(error, JoinOnInitialNode { .. }));
}

#[test]
fn error_explains_how_to_restart_a_joined_node() {
    let (_directory, config) = temp_config();
    let joined = NodeConfig { initial_groups: 0, ..config.clone() };
    drop(DataDir::open(&joined).expect("it joins"));
    drop(DataDir::open(&joined).expect("it starts again"));
    let error = DataDir::open(&config).expect_err("as if it had not");
    assert!(matches!(error, DataDirError::NotInitialNode { .. }));
    assert!(error.to_string().contains("--join"), "{error}");
}

#[test]
fn an_interrupted_formatting_is_done_again() {
    let (_directory, config) = temp_config();
    create_directory(&config.data_dir.join("core-0")).expect("created");
    fs::write(config.data_dir.join("superblock.tmp"), b"half").expect("written");
    assert!(DataDir::open(&config).expect("a first start still").newly_formatted);
}

#[test]
fn log_without_a_superblock_is_an_error_not_a_first_start() {
    let (_directory, config) = temp_config();
    DataDir::open(&config).expect("a first start");
    fs::write(config.data_dir.join("core-0/segment-0.log"), b"").expect("written");
    let superblock = config.data_dir.join(SUPERBLOCK_FILE);
    let whole = fs::read(&superblock).expect("there");
    fs::remove_file(&superblock).expect("there");
    assert!(matches!(DataDir::open(&config), Err(DataDirError::SuperblockMissing { .. })));

    for damaged in [vec![], whole[..BLOCK].iter().map(|byte| byte ^ 1).collect::<Vec<u8>>()] {
        fs::write(&superblock, damaged).expect("written");
        assert!(matches!(DataDir::open(&config), Err(DataDirError::Superblock { .. })));
    }
    fs::write(&superblock, &whole[..BLOCK]).expect("written");
    DataDir::open(&config).expect("one slot is enough");
}
