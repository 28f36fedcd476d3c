//! `SORT` and `SORT_RO`. `ALPHA` compares bytes, since replicas may have different locales.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use sunstar_base::Slot;
use sunstar_commands::Id;
use sunstar_store::collection::{Collection, Element, Kind};
use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::string::StrRef;

use crate::calls::arguments::{abs_usize, arg_eq, parse_int};
use crate::calls::failure::{Failure, SYNTAX, WRONG_TYPE, owned_error, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, float, work};

/// The memory for one element that is being sorted, beside its weight.
const ELEMENT_OVERHEAD_BYTES: usize = 96;

/// `SORT` charges one instruction per this many bytes of sort keys on each pass. Most comparisons end early.
const BYTES_PER_INSTRUCTION: u64 = 96;

#[derive(Default)]
struct SortOptions<'a> {
    descending: bool,
    alphabetic: bool,
    /// A `BY` pattern had no `*`, so the elements are not sorted.
    is_unsorted: bool,
    offset: usize,
    count: Option<usize>,
    by_pattern: Option<&'a [u8]>,
    get_patterns: Vec<&'a [u8]>,
    store_key: Option<&'a [u8]>,
}

pub(crate) fn sort(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let mut options = SortOptions::parse(space, args)?;
    let source = source_collection(space, args[1])?;
    options.force_sorting_of_set(space, source.kind() == Kind::Set);
    let chosen = options.select_elements(space, &source)?;
    let count = chosen.len() * options.get_patterns.len();
    work::check_work_limits(count)?;
    let mut wanted =
        chosen.iter().flat_map(|&it| options.get_patterns.iter().map(move |&get| (get, it)));
    let Some(destination) = options.store_key else {
        reply.array(count);
        return wanted.try_for_each(|(pattern, element)| {
            reply.maybe_bulk(look_up_pattern(space, pattern, element).as_deref());
            work::check_work_limits(0)?;
            reply.check_size()
        });
    };
    let mut list = Collection::new(Kind::List);
    for (pattern, element) in wanted {
        list.insert(list.len(), &look_up_pattern(space, pattern, element).unwrap_or_default());
        work::check_byte_limit(list.data_bytes())?;
        space.check_result_limits(&list)?;
    }
    space.store_collection(destination, list);
    reply.integer_usize(count);
    Ok(())
}

/// Returns whether a `SORT` reads keys that it does not name.
pub(crate) fn has_key_patterns(args: Args<'_>) -> bool {
    args.command.keys.iter().any(|keys| keys.sort_pattern(args.all).is_some())
}

/// Returns whether a script is calling `SORT … BY`, which may then have to sort a set to be deterministic. If the
/// command were forwarded to another group, that group would not know of the script, and could use another order.
pub(crate) fn is_sort_by_in_script(space: &Keyspace<'_>, args: Args<'_>) -> bool {
    space.is_in_script
        && space.rules().orders_distant_sets()
        && args[2..].iter().any(|it| arg_eq(it, "BY"))
}

/// Returns all keys to which the `BY` and `GET` patterns of a `SORT` expand.
pub(crate) fn keys_of_patterns(space: &Keyspace<'_>, args: Args<'_>) -> Outcome<BTreeSet<Vec<u8>>> {
    let (options, source) = (SortOptions::parse(space, args)?, source_collection(space, args[1])?);
    let patterns: Vec<_> = options.by_pattern.into_iter().chain(options.get_patterns).collect();
    work::check_work_limits(source.len() * patterns.len())?;
    let texts =
        source.iter().map(|it| if source.kind() == Kind::List { it.value } else { it.name });
    let named = texts
        .flat_map(|text| patterns.iter().filter_map(move |it| expand_pattern(space, it, text)));
    let (mut keys, mut bytes) = (BTreeSet::new(), 0);
    for (key, _) in named {
        sunstar_meter::charge_version_gated(key.len() as u64 / 2);
        bytes += ELEMENT_OVERHEAD_BYTES + key.len();
        // Count the keys' memory twice, because the caller makes a copy of them.
        space.check_working_memory(2 * bytes)?;
        keys.extend(space.check_key_length(&key).is_ok().then_some(key));
    }
    Ok(keys)
}

/// A `SORT` with a small `LIMIT`, split into two commands: one selects the elements, the other applies `GET` and `STORE`.
pub(crate) struct SelectThenFetchSort {
    /// The `SORT_RO` command that returns the elements within the `LIMIT`.
    pub(crate) select_command: Vec<Vec<u8>>,
    /// The second `SORT`, which applies `GET` and `STORE` to a list of the elements that `select_command` returned.
    pub(crate) fetch_command: Vec<Vec<u8>>,
}

impl SelectThenFetchSort {
    /// Splits a `SORT`. `None` if it sorts by other keys, or may choose more than `count_max` elements.
    pub(crate) fn from_sort_args(
        space: &Keyspace<'_>,
        args: Args<'_>,
        is_set: bool,
        count_max: usize,
    ) -> Outcome<Option<Self>> {
        let mut options = SortOptions::parse(space, args)?;
        options.force_sorting_of_set(space, is_set);
        let is_own = options.is_unsorted || options.by_pattern.is_none();
        let count = options.count.filter(|&it| is_own && it <= count_max);
        let Some(count) = count else { return Ok(None) };
        let [offset, count] = [options.offset, count].map(|it| it.to_string().into_bytes());
        let mut select: Vec<&[u8]> = vec![b"SORT_RO", args[1], b"LIMIT", &offset, &count];
        select.extend(options.is_unsorted.then_some(BY_NOSORT_ARGS).into_iter().flatten());
        select.extend(options.descending.then_some(&b"DESC"[..]));
        select.extend(options.alphabetic.then_some(&b"ALPHA"[..]));
        let mut finish = [&args.all[..2], &BY_NOSORT_ARGS].concat();
        finish.extend(options.get_patterns.iter().flat_map(|&get| [b"GET", get]));
        finish.extend(options.store_key.into_iter().flat_map(|key| [b"STORE", key]));
        let owned = |words: Vec<&[u8]>| words.into_iter().map(<[u8]>::to_vec).collect();
        Ok(Some(Self { select_command: owned(select), fetch_command: owned(finish) }))
    }
}

const BY_NOSORT_ARGS: [&[u8]; 2] = [b"BY", b"nosort"];

fn source_collection<'a>(space: &'a Keyspace<'_>, key: &[u8]) -> Outcome<Collection<'a>> {
    let Some(entry) = space.look_up(key) else { return Ok(Collection::new(Kind::List)) };
    let sortable = entry.collection().filter(|it| !matches!(it.kind(), Kind::Hash | Kind::Stream));
    sortable.ok_or(WRONG_TYPE)
}

impl<'a> SortOptions<'a> {
    fn parse(space: &Keyspace<'_>, args: Args<'a>) -> Outcome<Self> {
        let (mut options, mut words) = (Self::default(), args[2..].iter().copied());
        while let Some(word) = words.next() {
            let mut next = || words.next().ok_or(SYNTAX);
            match &word.to_ascii_uppercase()[..] {
                b"ASC" | b"DESC" => options.descending = arg_eq(word, "DESC"),
                b"ALPHA" => options.alphabetic = true,
                b"LIMIT" => {
                    let (offset, count) = (next()?, next()?);
                    options.offset = abs_usize(parse_int(offset)?.max(0));
                    options.count = usize::try_from(parse_int(count)?).ok();
                }
                b"STORE" if args.id() == Id::SORT => options.store_key = Some(next()?),
                b"BY" => {
                    let pattern = options.by_pattern.insert(check_pattern(next()?, space, "BY")?);
                    options.is_unsorted |= !pattern.contains(&b'*');
                }
                b"GET" => options.get_patterns.push(check_pattern(next()?, space, "GET")?),
                _ => return Err(SYNTAX),
            }
        }
        if options.get_patterns.is_empty() {
            options.get_patterns.push(b"#");
        }
        Ok(options)
    }

    /// Sorts a set despite `BY nosort`, because a set has no order of its own that could be stored or shown to a script.
    fn force_sorting_of_set(&mut self, space: &Keyspace<'_>, is_set: bool) {
        if self.is_unsorted && is_set && (self.store_key.is_some() || space.is_in_script) {
            (self.is_unsorted, self.alphabetic, self.by_pattern) = (false, true, None);
        }
    }

    fn limit_range(&self, len: usize) -> Range<usize> {
        let start = self.offset.min(len);
        start..start + self.count.unwrap_or(len).min(len - start)
    }

    /// Sorts `source` and returns the elements selected by `LIMIT`.
    fn select_elements<'c>(
        &self,
        space: &Keyspace<'_>,
        source: &'c Collection<'_>,
    ) -> Outcome<Vec<&'c [u8]>> {
        let text = |it: Element<'c>| if source.kind() == Kind::List { it.value } else { it.name };
        let (len, window) = (source.len(), self.limit_range(source.len()));
        if self.is_unsorted {
            work::check_work_for_elements(source, window.len())?;
            let reverse = self.descending && source.kind() != Kind::Set;
            let ranks = if reverse { len - window.end..len - window.start } else { window };
            return Ok(source.range_directed(ranks, reverse).map(text).collect());
        }
        work::check_work_for_elements(source, len)?;
        space.check_working_memory(len * ELEMENT_OVERHEAD_BYTES)?;
        let (mut rows, mut bytes) = (Vec::with_capacity(len), 0);
        for element in source.iter().map(text) {
            let weight = look_up_pattern(space, self.by_pattern.unwrap_or(b"#"), element);
            bytes += weight.as_ref().map_or(0, |it| it.len());
            work::check_byte_limit(bytes)?;
            space.check_memory(bytes)?;
            // Numeric ties are broken by comparing the elements; `ALPHA` ties keep their original order.
            let key = if self.alphabetic {
                (0.0, weight)
            } else {
                (parse_weight(weight.as_deref())?, Some(element.into()))
            };
            rows.push((key, element));
        }
        let compared = if self.alphabetic { bytes } else { source.data_bytes() } as u64;
        let cost = compared * u64::from(len.max(1).ilog2()) / BYTES_PER_INSTRUCTION;
        sunstar_meter::charge_version_gated(cost);
        work::sort_by(&mut rows, |(one, _), (other, _)| {
            sunstar_meter::tick(one.1.as_ref().map_or(0, |it| it.len()) as u64 / 64);
            let order = one.partial_cmp(other).expect("no weight is NaN");
            if self.descending { order.reverse() } else { order }
        });
        Ok(rows[window].iter().map(|(_, element)| *element).collect())
    }
}

fn parse_weight(weight: Option<&[u8]>) -> Outcome<f64> {
    sunstar_meter::charge(weight.map_or(0, <[u8]>::len) as u64 / 4);
    match weight {
        None | Some([]) => Ok(0.0),
        Some(text) => float::parse_strict(text.trim_ascii_start())
            .ok_or(static_error("ERR One or more scores can't be converted into double")),
    }
}

/// Checks that `SORT` may read every key that a `BY` or `GET` pattern can name. If the command is confined to one slot,
/// the pattern needs that slot's complete hash tag before the `*`.
fn check_pattern<'a>(pattern: &'a [u8], space: &Keyspace<'_>, option: &str) -> Outcome<&'a [u8]> {
    let is_confined = split_once(pattern, b"*").is_none_or(|(prefix, _)| {
        let tag = split_once(prefix, b"{").and_then(|(_, rest)| split_once(rest, b"}"));
        tag.is_some_and(|(tag, _)| !tag.is_empty()) && Slot::of_key(prefix) == space.slot
    });
    if is_confined && pattern.contains(&b'*') {
        space.check_lock(KeyLock::of_whole_slot(space.slot, LockMode::Shared))?;
    }
    let is_readable = is_confined || space.check_all_slots_readable().is_ok();
    if is_readable && pattern.len() <= space.tables().log_context().key_len_max() {
        return Ok(pattern);
    }
    if (space.may_cross_groups || space.may_queue_for_lock()) && !is_confined {
        return Err(Failure::Locked);
    }
    Err(owned_error(format!("ERR {option} option of SORT denied in Cluster mode.")))
}

/// Looks up a pattern's value for an element: the element itself (`#`), a string (`a*b`), or a field (`a*b->field`).
fn look_up_pattern<'e>(
    space: &'e Keyspace<'_>,
    pattern: &[u8],
    element: &'e [u8],
) -> Option<Cow<'e, [u8]>> {
    sunstar_meter::charge(30 + pattern.len() as u64 / 2);
    if pattern == b"#" {
        return Some(element.into());
    }
    let value = match expand_pattern(space, pattern, element)? {
        (key, Some(field)) => {
            space.look_up_collection(&key, Kind::Hash).ok()?.get(field).map(|it| it.to_vec().into())
        }
        (key, None) => space.look_up_value(&key).ok()?.map(StrRef::bytes),
    }?;
    sunstar_meter::charge_version_gated(value.len() as u64 / 16);
    Some(value)
}

/// Substitutes `element` for the `*` of a pattern. Returns the key and the optional hash field.
fn expand_pattern<'a>(
    space: &Keyspace<'_>,
    pattern: &'a [u8],
    element: &[u8],
) -> Option<(Vec<u8>, Option<&'a [u8]>)> {
    let (prefix, rest) = split_once(pattern, b"*")
        .filter(|_| element.len() <= space.tables().log_context().key_len_max())?;
    let with_field = split_once(rest, b"->").filter(|(_, field)| !field.is_empty());
    let (suffix, field) = with_field.map_or((rest, None), |(suffix, field)| (suffix, Some(field)));
    Some(([prefix, element, suffix].concat(), field))
}

fn split_once<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(separator.len()).position(|window| window == separator)?;
    Some((&text[..at], &text[at + separator.len()..]))
}
