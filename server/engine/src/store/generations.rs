//! The before-images of all [views](crate::commands::view) of a shard. Each is stored once, however many views need it.
//!
//! Every view starts a *generation*. The first change of a key goes into the newest generation whose prefix has the
//! key. A view thus finds a key in the first generation, from its own on, that has an image of it. If there is none,
//! the key is unchanged. A generation that ends hands its images down to the older ones. A new deadline leaves an image
//! without the value, which is that of a later image or the present one.
//!
//! The images have a budget. Beyond it the oldest views are lost, unless the largest generation is that of a loop. It
//! then drops its images in the order of the loop, and only the reads that need them fail. So a loop may rewrite all the
//! keys that it has passed. The budget does not apply while a backup's view is open: the images then count as stored data.
//!
//! The generations are no part of a shard's state: no command depends on them, and a copied replica lacks them.

use std::{
    borrow::Borrow,
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map},
    iter,
    ops::Bound::{Included, Unbounded},
};

use trandb_common::{Key, KeyRange, Ttl};

use super::{
    entry::{BeforeImage, Entry, entry_bytes},
    prefix_search::prefixes_of,
    undo_log::MemorySize as _,
};
use crate::{AttemptId, LoopOrder};

/// The memory that an image takes beside that of its entry, in bytes: its share of a half-full map node.
const IMAGE_BYTES: u64 = 96;

/// A key that can be compared with the bounds of a range, which need not be keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ImageKey(Key);

impl Borrow<[u8]> for ImageKey {
    fn borrow(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

#[derive(Debug, Clone)]
struct Generation {
    view: AttemptId,
    /// Greater than that of each older generation.
    number: u64,
    prefix: String,
    /// The shard's latest version when the view opened.
    counter: u64,
    /// `None` for a key that was absent.
    images: BTreeMap<ImageKey, Option<BeforeImage>>,
    /// The time to live of the former session of each image's value, keyed by the value's version counter.
    session_ttls: BTreeMap<u64, Ttl>,
    /// The memory of the images, in bytes.
    bytes: u64,
    /// The least and the greatest key of which the view has lost an image.
    lost: Option<(Key, Key)>,
}

impl Generation {
    /// The keys of the images under `prefix`.
    fn keys_under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Key> {
        self.images
            .range::<[u8], _>((Included(prefix.as_bytes()), Unbounded))
            .map(|(key, _)| &key.0)
            .take_while(move |key| key.as_str().starts_with(prefix))
    }

    /// Removes the image of `key`, and returns its memory with it.
    fn take(&mut self, key: &Key) -> (Option<BeforeImage>, u64) {
        let image = self.images.remove(key.as_bytes()).flatten();
        let bytes = image_bytes(key, image.as_ref());
        self.bytes -= bytes;
        (image, bytes)
    }

    fn note_loss(&mut self, key: &Key) {
        self.lost = Some(match self.lost.take() {
            Some((least, greatest)) => (least.min(key.clone()), greatest.max(key.clone())),
            None => (key.clone(), key.clone()),
        });
    }

    fn note_session(&mut self, counter: u64, ttl: Ttl) {
        if counter <= self.counter {
            self.session_ttls.insert(counter, ttl);
        }
    }
}

/// The generations of a shard, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Generations {
    all: VecDeque<Generation>,
    /// The number of the newest generation of each prefix.
    newest: BTreeMap<Box<[u8]>, u64>,
    bytes: u64,
    budget: u64,
    /// The number of generations that belong to backups.
    backups: usize,
}

/// The kinds of changes of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Value,
    /// The value stays.
    Deadline,
    Removal,
}

/// A changed key with its image; `None` if the view lacks the key.
pub(crate) type Image<'a> = (&'a Key, Option<&'a BeforeImage>);

fn image_bytes(key: &Key, image: Option<&BeforeImage>) -> u64 {
    IMAGE_BYTES + image.map_or_else(|| entry_bytes(key, 0), BeforeImage::bytes)
}

impl Generations {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn serves_backup(&self) -> bool {
        self.backups > 0
    }

    /// The memory of the images that counts against their budget, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes - self.backup_bytes()
    }

    /// The memory of the images that counts as stored data, in bytes.
    pub(crate) fn backup_bytes(&self) -> u64 {
        if self.serves_backup() { self.bytes } else { 0 }
    }

    /// Sets the memory that all images together may take, in bytes.
    pub(crate) fn set_budget(&mut self, budget: u64) {
        self.budget = budget;
    }

    /// Starts the generation of `view`. From now on all images together may take `budget` bytes.
    pub(crate) fn begin(&mut self, view: AttemptId, prefix: String, counter: u64, budget: u64) {
        self.budget = budget;
        self.backups += usize::from(view.is_of_backup());
        let number = self.all.back().map_or(0, |last| last.number + 1);
        self.newest.insert(prefix.as_bytes().into(), number);
        self.all.push_back(Generation {
            view,
            number,
            prefix,
            counter,
            images: BTreeMap::new(),
            session_ttls: BTreeMap::new(),
            bytes: 0,
            lost: None,
        });
    }

    /// Ends the generation of `view`, if there is one.
    pub(crate) fn end(&mut self, view: AttemptId) {
        if let Some(index) = self.position(view) {
            self.remove(index);
            if view.is_of_backup() {
                self.backups -= 1;
                self.enforce_budget();
            }
        }
    }

    /// Ends the generations of backups.
    pub(crate) fn end_backups(&mut self) {
        while self.serves_backup()
            && let Some(backup) = self.all.iter().find(|one| one.view.is_of_backup())
        {
            self.end(backup.view);
        }
    }

    fn position(&self, view: AttemptId) -> Option<usize> {
        self.all.iter().position(|one| one.view == view)
    }

    fn remove(&mut self, index: usize) {
        let Some(mut ended) = self.all.remove(index) else {
            return;
        };
        let prefix = ended.prefix.as_bytes();
        match self.all.iter().rfind(|one| one.prefix == ended.prefix) {
            Some(other) => self.newest.insert(prefix.into(), other.number),
            None => self.newest.remove(prefix),
        };
        // Each older generation takes the images of its prefix that no newer one has taken.
        for heir in (0..index).rev() {
            let keys = ended.keys_under(&self.all[heir].prefix);
            for key in keys.cloned().collect::<Vec<_>>() {
                let (image, bytes) = ended.take(&key);
                self.bytes -= bytes;
                let counter = image.as_ref().map(|image| Entry::from(image).counter);
                if let Some((counter, ttl)) =
                    counter.and_then(|counter| ended.session_ttls.get_key_value(&counter))
                {
                    self.all[heir].note_session(*counter, *ttl);
                }
                self.insert(
                    heir,
                    key,
                    image.as_ref().is_some_and(|it| it.lacks_value),
                    || image,
                );
            }
        }
        self.bytes -= ended.bytes;
    }

    /// The newest generation whose prefix has `key`.
    fn newest_with(&self, key: &Key) -> Option<usize> {
        if key.as_str().starts_with(&self.all.back()?.prefix) {
            return Some(self.all.len() - 1);
        }
        let numbers = prefixes_of(&self.newest, key.as_bytes()).map(|(_, number)| *number);
        self.all
            .binary_search_by_key(&numbers.max()?, |one| one.number)
            .ok()
    }

    /// Ends the oldest generation that has images, and the older ones that need any of them.
    fn drop_oldest_images(&mut self) {
        let Some(holder) = self.all.iter().find(|one| !one.images.is_empty()) else {
            return;
        };
        let lost = self.all.iter().filter(|one| {
            one.number <= holder.number && holder.keys_under(&one.prefix).next().is_some()
        });
        for view in lost.map(|one| one.view).collect::<Vec<_>>() {
            self.end(view);
        }
    }

    /// Drops the first image of the largest generation, in the order of its loop. Returns `None` if it has no loop.
    fn drop_passed_image(&mut self) -> Option<()> {
        let largest = (0..self.all.len()).max_by_key(|index| self.all[*index].bytes)?;
        let holder = &mut self.all[largest];
        let reverse = holder.view.loop_order()? == LoopOrder::Reverse;
        let key = in_order(holder.images.keys(), reverse).next()?.0.clone();
        self.bytes -= holder.take(&key).1;
        let readers = self.all.range_mut(..=largest);
        for one in readers.filter(|one| key.as_str().starts_with(&one.prefix)) {
            one.note_loss(&key);
        }
        Some(())
    }

    /// Adds the image for a change that `keeps_value`, or not, unless the generation has an earlier one.
    fn insert(
        &mut self,
        index: usize,
        key: Key,
        keeps_value: bool,
        image: impl FnOnce() -> Option<BeforeImage>,
    ) {
        let Generation { images, bytes, .. } = &mut self.all[index];
        self.bytes -= *bytes;
        match images.entry(ImageKey(key)) {
            btree_map::Entry::Vacant(vacant) => {
                let image = image();
                *bytes += image_bytes(&vacant.key().0, image.as_ref());
                vacant.insert(image);
            }
            btree_map::Entry::Occupied(earlier) => {
                if let Some(earlier) = earlier.into_mut()
                    && earlier.lacks_value
                    && !keeps_value
                    && let Some(later) = image()
                {
                    *bytes -= earlier.bytes();
                    earlier.complete(later);
                    *bytes += earlier.bytes();
                }
            }
        }
        self.bytes += *bytes;
    }

    /// Records the entry that `key` has before a change. It enforces the budget.
    pub(crate) fn record(&mut self, key: &Key, before: Option<Entry<'_>>, change: Change) {
        let Some(newest) = self.newest_with(key) else {
            return;
        };
        // A key that has come and gone needs no image.
        let holder = &mut self.all[newest];
        if change == Change::Removal && matches!(holder.images.get(key.as_bytes()), Some(None)) {
            self.bytes -= holder.take(key).1;
            return;
        }
        // The write of a later version has recorded the image already. Most writes of a busy key end here.
        if before.is_some_and(|entry| entry.counter > self.all[newest].counter) {
            return;
        }
        let keeps_value = change == Change::Deadline;
        let image = || Some(BeforeImage::new(before?, keeps_value));
        self.insert(newest, key.clone(), keeps_value, image);
        self.enforce_budget();
    }

    /// Whether a new value for `key`, which has `entry`, would leave its old value here.
    pub(crate) fn would_keep(&self, key: &Key, entry: Entry<'_>) -> bool {
        self.newest_with(key)
            .is_some_and(|newest| entry.counter <= self.all[newest].counter)
    }

    /// Drops images until the rest fits the budget.
    pub(crate) fn enforce_budget(&mut self) {
        while self.bytes() > self.budget {
            if self.drop_passed_image().is_none() {
                self.drop_oldest_images();
            }
        }
    }

    /// Records that the value of `key` with the version `counter` is about to leave a session with this time to live.
    pub(crate) fn record_session(&mut self, key: &Key, counter: u64, ttl: Ttl) {
        if let Some(newest) = self.newest_with(key) {
            self.all[newest].note_session(counter, ttl);
        }
    }

    /// The changes since `view` opened; `None` if its images are gone.
    pub(crate) fn since(&self, view: AttemptId) -> Option<Changes<'_>> {
        let first = self.position(view)?;
        Some(Changes { of: self, first })
    }
}

/// The keys that have changed since a view opened.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Changes<'a> {
    of: &'a Generations,
    first: usize,
}

impl<'a> Changes<'a> {
    fn generations(self) -> impl Iterator<Item = &'a Generation> {
        self.of.all.range(self.first..)
    }

    /// Whether the view may have lost an image of the keys that `locate` calls equal.
    pub(crate) fn lacks(self, locate: impl Fn(&[u8]) -> Ordering) -> bool {
        let lost = self.of.all[self.first].lost.as_ref();
        lost.is_some_and(|(least, greatest)| {
            locate(least.as_bytes()).is_le() && locate(greatest.as_bytes()).is_ge()
        })
    }

    /// Returns a lookup from a value's version counter to the time to live of its former session. It covers the values
    /// that have left a session since the view opened.
    pub(crate) fn session_ttls(self) -> impl Fn(u64) -> Option<Ttl> + use<'a> {
        let tables = self.generations().map(|one| &one.session_ttls);
        let tables: Vec<_> = tables.filter(|table| !table.is_empty()).collect();
        move |counter| tables.iter().find_map(|table| table.get(&counter).copied())
    }

    /// The entry that `key` had in the view. `now` is its present one.
    pub(crate) fn undo_key(self, key: &Key, now: Option<Entry<'a>>) -> Option<Entry<'a>> {
        let image = self
            .generations()
            .find_map(|one| one.images.get(key.as_bytes()));
        image.map_or(now, |image| self.restore((key, image.as_ref()), now))
    }

    /// The entry that an image stands for. `now` is the present entry of its key.
    fn restore(
        self,
        (key, image): (&Key, Option<&'a BeforeImage>),
        now: Option<Entry<'a>>,
    ) -> Option<Entry<'a>> {
        let was = Entry::from(image?);
        if !image?.lacks_value {
            return Some(was);
        }
        let images = self.generations().map(|one| one.images.get(key.as_bytes()));
        let whole = images.flatten().flatten().find(|it| !it.lacks_value);
        Some(whole.map(Entry::from).or(now)?.with_deadline(was.deadline))
    }

    /// The changed keys of `range`, in byte order or its reverse.
    pub(crate) fn images(
        self,
        range: &'a KeyRange,
        reverse: bool,
    ) -> impl Iterator<Item = Image<'a>> {
        let (lower, upper) = outer_bounds(range);
        let of_generation = |one: &'a Generation| {
            let images = one
                .images
                .range::<[u8], _>((Included(lower), Included(&upper[..])));
            let images = images.filter(|(key, _)| range.contains(&key.0));
            let images = images.map(|(key, image)| (&key.0, image.as_ref()));
            in_order(images, reverse)
        };
        let generations = self.generations().take_while(|_| *lower <= *upper);
        merge(generations.map(of_generation).collect(), reverse)
    }

    /// The entries that `range` had in the view, in byte order or its reverse. `now` has its present ones.
    pub(crate) fn undo_range(
        self,
        range: &'a KeyRange,
        reverse: bool,
        now: impl DoubleEndedIterator<Item = Entry<'a>>,
    ) -> impl Iterator<Item = Entry<'a>> {
        let mut now = in_order(now, reverse).peekable();
        let mut images = self.images(range, reverse).peekable();
        iter::from_fn(move || {
            loop {
                let changed = images.peek().map(|(key, _)| key.as_bytes());
                let unchanged = now
                    .next_if(|entry| changed.is_none_or(|key| precedes(entry.key, key, reverse)));
                if unchanged.is_some() {
                    return unchanged;
                }
                let image = images.next()?;
                let present = now.next_if(|entry| entry.key == image.0.as_bytes());
                if let Some(entry) = self.restore(image, present) {
                    return Some(entry);
                }
            }
        })
    }
}

/// Repeatedly finds a view's first entry in a range that shrinks between the calls.
///
/// A generation is searched again only after the range has passed its next image. This avoids a search of every
/// generation for every row.
pub(crate) struct Seeker<'a> {
    changes: Changes<'a>,
    reverse: bool,
    /// The next changed key of each generation, with the index of that generation.
    heads: BTreeSet<(&'a Key, usize)>,
}

impl<'a> Seeker<'a> {
    pub(crate) fn new(changes: Changes<'a>, range: &KeyRange, reverse: bool) -> Self {
        let mut seeker = Self {
            changes,
            reverse,
            heads: BTreeSet::new(),
        };
        for index in changes.first..changes.of.all.len() {
            seeker.find_head(index, range);
        }
        seeker
    }

    /// The first entry that `rest` had in the view. `now` has its present ones.
    pub(crate) fn first(
        &mut self,
        rest: &KeyRange,
        now: impl DoubleEndedIterator<Item = Entry<'a>>,
    ) -> Option<Entry<'a>> {
        let (mut now, reverse) = (in_order(now, self.reverse).peekable(), self.reverse);
        let mut image = self.first_image(rest);
        loop {
            let changed = image.map(|(key, _)| key.as_bytes());
            let unchanged =
                now.next_if(|entry| changed.is_none_or(|key| precedes(entry.key, key, reverse)));
            if unchanged.is_some() {
                return unchanged;
            }
            let (key, _) = image?;
            let present = now.next_if(|entry| entry.key == key.as_bytes());
            if let Some(entry) = self.changes.restore(image?, present) {
                return Some(entry);
            }
            image = self.first_image(&rest.following(key.clone(), reverse));
        }
    }

    fn first_image(&mut self, rest: &KeyRange) -> Option<Image<'a>> {
        loop {
            let (key, index) = *in_order(self.heads.iter(), self.reverse).next()?;
            if rest.contains(key) {
                let (_, oldest) = *self.heads.range((key, 0)..).next()?;
                let image = self.changes.of.all[oldest].images.get(key.as_bytes())?;
                return Some((key, image.as_ref()));
            }
            self.heads.remove(&(key, index));
            self.find_head(index, rest);
        }
    }

    fn find_head(&mut self, index: usize, rest: &KeyRange) {
        let (lower, upper) = outer_bounds(rest);
        if *lower <= *upper {
            let images = self.changes.of.all[index]
                .images
                .range::<[u8], _>((Included(lower), Included(&upper[..])));
            let mut keys = in_order(images, self.reverse).map(|(key, _)| &key.0);
            self.heads
                .extend(keys.find(|key| rest.contains(key)).map(|key| (key, index)));
        }
    }
}

/// Merges the sorted images of several generations, oldest first. Of equal keys the oldest generation wins.
fn merge<'a>(
    mut sources: Vec<impl Iterator<Item = Image<'a>>>,
    reverse: bool,
) -> impl Iterator<Item = Image<'a>> {
    // The next image of each source, with the number of that source.
    let mut heads = BTreeMap::<&Key, (usize, Option<&BeforeImage>)>::new();
    let mut without_head: Vec<_> = (0..sources.len()).collect();
    iter::from_fn(move || {
        while let Some(number) = without_head.pop() {
            let Some((key, image)) = sources[number].next() else {
                continue;
            };
            match heads.entry(key) {
                btree_map::Entry::Vacant(head) => {
                    head.insert((number, image));
                }
                btree_map::Entry::Occupied(mut head) if number < head.get().0 => {
                    without_head.push(head.insert((number, image)).0);
                }
                btree_map::Entry::Occupied(_) => without_head.push(number),
            }
        }
        let next = if reverse {
            heads.pop_last()
        } else {
            heads.pop_first()
        };
        let (key, (number, image)) = next?;
        without_head.push(number);
        Some((key, image))
    })
}

/// Yields `items` from the front, or from the back.
pub(crate) fn in_order<T>(
    mut items: impl DoubleEndedIterator<Item = T>,
    reverse: bool,
) -> impl Iterator<Item = T> {
    iter::from_fn(move || {
        if reverse {
            items.next_back()
        } else {
            items.next()
        }
    })
}

fn precedes(one: &[u8], other: &[u8], reverse: bool) -> bool {
    if reverse { one > other } else { one < other }
}

/// Inclusive bounds that enclose `range`.
fn outer_bounds(range: &KeyRange) -> (&[u8], Vec<u8>) {
    let lower = range.start.iter().chain(&range.after).map(Key::as_bytes);
    // UTF-8 never has this byte.
    let after_prefix = [range.prefix.as_bytes(), &[0xff]].concat();
    let upper = range.end.iter().chain(&range.last).map(Key::as_bytes);
    (
        lower.fold(range.prefix.as_bytes(), Ord::max),
        upper.fold(&after_prefix[..], Ord::min).to_vec(),
    )
}
