//! `PFADD`, `PFCOUNT`, `PFMERGE` and `PFDEBUG`, on strings that Redis can read and write too.
//!
//! Redis' `PFCOUNT` caches its result in the string. Here it is a read and changes nothing, so each replica
//! remembers its own results (`state/estimates.rs`).

mod dense;
mod sketch;

use sunstar_commands::HyperLogLogCommand;
use sunstar_meter as meter;
use sunstar_store::string::StrRef;
use sunstar_store::table::Name;

use self::sketch::{REGISTER_COUNT, Sketch, describe_sparse};
use crate::calls::failure::{Failure, owned_error, static_error};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, work};

pub(super) const fn handler(id: HyperLogLogCommand) -> Handler {
    match id {
        HyperLogLogCommand::PFADD => pfadd,
        HyperLogLogCommand::PFCOUNT => pfcount,
        HyperLogLogCommand::PFDEBUG => pfdebug,
        HyperLogLogCommand::PFMERGE => pfmerge,
        HyperLogLogCommand::PFSELFTEST => self_test,
    }
}

/// Merging one sketch takes about as long as visiting this many elements of a collection.
const MERGE_COST: usize = 250;

/// The cost of one pass over a sketch's registers, in metered instructions.
const REGISTER_SCAN_COST: u64 = 8_000;

fn pfadd(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let value = space.string_value(args[1])?;
    let mut sketch = decode_sketch(value)?;
    let changed = args[2..].iter().fold(value.is_none(), |changed, element| {
        meter::charge(if sketch.is_dense() { 10 } else { 100 });
        sketch.add(element) || changed
    });
    if changed {
        let bytes = sketch.encode();
        space.put_keeping_ttl(args[1], &bytes);
    }
    reply.integer(changed.into());
    Ok(())
}

fn pfcount(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let estimate = || Ok::<_, Failure>(union_of_keys(space, &args[1..])?.estimate());
    // Replicas remember different results, so an entry must not depend on them.
    reply.integer(if args.len() == 2 && !space.is_in_log_entry() && space.contains(args[1]) {
        let (slot, estimates) = (space.slot_of(args[1]), &space.state().estimates);
        let name = Name { database: space.physical_database(slot), ..Name::of_user_key(args[1]) };
        let source = [name.hash(), space.tables().slot_content_hash(slot)];
        match estimates.get(source) {
            Some(known) => space.look_up(args[1]).map_or(0, |_| known),
            None => estimates.insert(source, estimate()?),
        }
    } else {
        estimate()?
    });
    Ok(())
}

fn pfmerge(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let bytes = union_of_keys(space, &args[1..])?.encode();
    space.put_keeping_ttl(args[1], &bytes);
    reply.ok();
    Ok(())
}

/// Handles `PFDEBUG GETREG | DECODE | ENCODING | TODENSE key`.
fn pfdebug(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let value =
        space.string_value(args[2])?.ok_or(static_error("ERR The specified key does not exist"))?;
    let mut sketch = decode_sketch(Some(value))?;
    meter::charge(4 * REGISTER_SCAN_COST);
    let (action, was_sparse) = (args[1].to_ascii_uppercase(), !sketch.is_dense());
    match &action[..] {
        b"ENCODING" => reply.simple(if was_sparse { "sparse" } else { "dense" }),
        b"DECODE" if was_sparse => reply.bulk(describe_sparse(&value.bytes()).as_bytes()),
        b"DECODE" => return Err(static_error("ERR HLL encoding is not sparse")),
        b"TODENSE" => reply.integer(was_sparse.into()),
        b"GETREG" => {
            let mut values = vec![0; REGISTER_COUNT.into()];
            sketch.for_each_register(|index, value| values[usize::from(index)] = value);
            reply.array(values.len());
            for value in values {
                reply.integer(value.into());
            }
        }
        _ => {
            let action = String::from_utf8_lossy(args[1]);
            return Err(owned_error(format!("ERR Unknown PFDEBUG subcommand '{action:.128}'")));
        }
    }
    if was_sparse && matches!(&action[..], b"TODENSE" | b"GETREG") {
        sketch.make_dense();
        let bytes = sketch.encode();
        space.put_keeping_ttl(args[2], &bytes);
    }
    Ok(())
}

/// Handles `PFSELFTEST`: both encodings give the same estimates, within six standard errors.
fn self_test(_: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    let (mut sparse, mut dense) = (Sketch::EMPTY, Sketch::EMPTY);
    dense.make_dense();
    for count in 1..=1_u32 << 16 {
        meter::charge(30);
        sparse.add(&count.to_le_bytes());
        dense.add(&count.to_le_bytes());
        if count.is_power_of_two() {
            let (estimate, count) = (dense.estimate(), i64::from(count));
            if sparse.estimate() != estimate || (estimate - count).abs() > count / 20 + 1 {
                return Err(owned_error(format!("TESTFAILED wrong estimate for {count} elements")));
            }
        }
    }
    reply.ok();
    Ok(())
}

fn union_of_keys<'a>(space: &'a Keyspace<'_>, keys: &[&[u8]]) -> Outcome<Sketch<'a>> {
    work::check_work_limits(keys.len() * MERGE_COST)?;
    meter::charge(REGISTER_SCAN_COST);
    let mut union = decode_sketch(space.look_up_value(keys[0])?)?;
    for key in &keys[1..] {
        meter::charge(REGISTER_SCAN_COST);
        union.merge(&decode_sketch(space.look_up_value(key)?)?);
    }
    Ok(union)
}

fn decode_sketch(value: Option<StrRef<'_>>) -> Outcome<Sketch<'_>> {
    // A string large enough to be stored in pages is never a valid sketch. Treat it as empty, so that decoding fails.
    let value = value.map(|text| text.as_short().unwrap_or_default());
    let length = value.map_or(0, <[u8]>::len);
    let sketch = value.map_or(Ok(Sketch::EMPTY), Sketch::decode);
    // The sparse encoding costs more, because its runs are decoded one by one.
    let runs = if sketch.as_ref().is_ok_and(Sketch::is_dense) { 0 } else { length as u64 };
    meter::charge_bytes(runs, length);
    sketch
}
