//! Groups the rows of a range's cached blocks into partitions, and follows their changes.
//!
//! A block never changes. When the column cache folds writes into a new one, the partitions list it
//! beside the old one, which no later search is given. They are listed afresh once half of their
//! rows are outdated, and get new centroids once the data has doubled or turned over.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, Weak};

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64;

use super::centroids::{self, Centroids, SAMPLES_PER_CENTROID, Training};
use super::space::Space;
use super::strings::Strings;

/// The memory that partitions need for a row, including outdated rows and spare capacity.
const LISTED_ROW_BYTES: usize = 48;
/// Centroids and a training sample take about this fraction of the memory of the values.
const CENTROID_DIVISOR: usize = 4;
/// Listing a row whose partition is known costs about as much as this many distances.
const LISTING_WORK: usize = 4;
/// Partitions that get no new blocks look for evicted ones after this many searches.
const SEARCHES_PER_REVIEW: usize = 256;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The entries of one chunk.
#[derive(Default)]
pub(crate) struct Block {
    /// The primary key columns.
    pub(super) keys: Strings,
    pub(super) values: Strings,
    is_used: AtomicBool,
    owner: Mutex<Option<Owner>>,
}

struct Owner {
    partitions: Arc<Partitions>,
    /// Otherwise they know only the block's predecessor.
    has_adopted: bool,
}

impl Block {
    /// Collects primary key columns and values. Returns `None` if any entry is `None`.
    pub(crate) fn new<'e>(
        entries: impl Iterator<Item = Option<(&'e [u8], &'e [u8])>>,
    ) -> Option<Block> {
        let mut block = Block::default();
        for entry in entries {
            let (key, value) = entry?;
            block.keys.push(key);
            block.values.push(value);
        }
        block.keys.shrink_to_fit();
        block.values.shrink_to_fit();
        Some(block)
    }

    /// Returns the primary key columns and the value of a row.
    pub(crate) fn entry(&self, row: usize) -> Option<(&[u8], &[u8])> {
        (row < self.len()).then(|| (self.keys.get(row), self.values.get(row)))
    }

    /// Takes the place of a block in the cache, and keeps its partitions alive.
    pub(crate) fn succeed(&self, predecessor: &Block) {
        self.is_used.store(true, Relaxed);
        let partitions = lock(&predecessor.owner).as_ref().map(|owner| owner.partitions.clone());
        *lock(&self.owner) = partitions.map(|partitions| Owner { partitions, has_adopted: false });
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns the memory that it occupies, with its share of the partitions (SEARCH-VECTOR-3).
    pub(crate) fn bytes(&self) -> usize {
        let share = self.len() * LISTED_ROW_BYTES + self.values.bytes() / CENTROID_DIVISOR;
        size_of::<Block>() + self.keys.bytes() + self.values.bytes() + share
    }

    /// Notes a search, and returns whether an earlier one had the block, so that it is cached.
    pub(super) fn note_use(&self) -> bool {
        self.is_used.load(Relaxed) || self.is_used.swap(true, Relaxed)
    }

    fn belongs_to(&self, partitions: &Arc<Partitions>) -> bool {
        let owner = lock(&self.owner);
        owner.as_ref().is_some_and(|it| it.has_adopted && Arc::ptr_eq(&it.partitions, partitions))
    }
}

/// A row of a listed block.
#[derive(Clone, Copy)]
pub(super) struct Member {
    /// The number of the block in its [`Lists`].
    pub(super) block: u32,
    pub(super) row: u32,
}

/// The rows of each partition. It only grows, so a search may release it between steps.
pub(super) struct Lists {
    pub(super) members: Vec<Vec<Member>>,
    /// The number of each block, by its address. The reference keeps the address from being reused.
    numbers: BTreeMap<usize, (u32, Weak<Block>)>,
    rows: usize,
}

impl Lists {
    pub(super) fn blocks(&self) -> usize {
        self.numbers.len()
    }

    pub(super) fn number_of(&self, block: &Arc<Block>) -> Option<usize> {
        self.numbers.get(&Arc::as_ptr(block).addr()).map(|(number, _)| *number as usize)
    }
}

/// Centroids with their rows.
pub(super) struct Layout {
    pub(super) centroids: Arc<Centroids>,
    lists: RwLock<Lists>,
}

impl Layout {
    pub(super) fn lists(&self) -> RwLockReadGuard<'_, Lists> {
        self.lists.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists a block, given the partition of each row.
    fn add(&self, block: &Arc<Block>, places: &[u16]) {
        let mut lists = self.lists.write().unwrap_or_else(PoisonError::into_inner);
        let number = lists.numbers.len() as u32;
        lists.numbers.insert(Arc::as_ptr(block).addr(), (number, Arc::downgrade(block)));
        lists.rows += places.len();
        for (place, row) in places.iter().zip(0..) {
            lists.members[usize::from(*place)].push(Member { block: number, row });
        }
    }
}

/// The partitions of the blocks of one range. After a split, its sides share them while both have
/// their lease here.
#[derive(Default)]
pub(super) struct Partitions {
    /// The layout that searches use.
    published: Mutex<Option<Arc<Layout>>>,
    /// The rows of its blocks, when they were last counted.
    rows: AtomicUsize,
    upkeep: Mutex<Upkeep>,
}

#[derive(Default)]
struct Upkeep {
    blocks: Vec<Weak<Block>>,
    /// The searches without upkeep that may precede the next review.
    until_review: usize,
    training: Option<Training>,
    /// The rows from which the latest sample was taken.
    trained_rows: usize,
    /// The newest layout, and the blocks that it lacks.
    layout: Option<Arc<Layout>>,
    unlisted: VecDeque<Weak<Block>>,
    /// `layout` will replace the published one once it has all blocks.
    is_replacing: bool,
    /// The partition of each value that was placed among the centroids of `layout`, by its hash.
    /// Most rows of a new block are found here. A collision only misplaces a row.
    places: HashTable<(u32, u16)>,
}

impl Partitions {
    /// Returns the largest partitions that any of the blocks belongs to, or new ones.
    pub(super) fn of<'b>(blocks: impl Iterator<Item = &'b Arc<Block>>) -> Arc<Partitions> {
        let mut largest: Option<Arc<Partitions>> = None;
        for block in blocks {
            if let Some(Owner { partitions: own, .. }) = &*lock(&block.owner)
                && largest.as_ref().is_none_or(|it| own.rows.load(Relaxed) > it.rows.load(Relaxed))
            {
                largest = Some(own.clone());
            }
        }
        largest.unwrap_or_default()
    }

    pub(super) fn layout(&self) -> Option<Arc<Layout>> {
        lock(&self.published).clone()
    }

    /// Takes over cached blocks, unless another search is at work (SEARCH-VECTOR-4).
    pub(super) fn adopt(self: &Arc<Self>, blocks: &[&Arc<Block>]) {
        let Ok(mut upkeep) = self.upkeep.try_lock() else { return };
        for block in blocks.iter().filter(|block| !block.belongs_to(self)) {
            *lock(&block.owner) = Some(Owner { partitions: self.clone(), has_adopted: true });
            upkeep.blocks.push(Arc::downgrade(block));
            upkeep.unlisted.push_back(Arc::downgrade(block));
            upkeep.until_review = 0;
        }
    }

    /// Does one step of upkeep, and returns its cost in distances. Returns zero if there is nothing
    /// to do, or another search is at work. Up to `exact_rows` rows get no centroids.
    pub(super) fn maintain(&self, space: Space, exact_rows: usize) -> usize {
        let Ok(mut upkeep) = self.upkeep.try_lock() else { return 0 };
        let mut work = 1;
        if let Some(training) = &mut upkeep.training {
            training.step(space, &mut work);
            if let Some(training) = upkeep.training.take_if(|training| training.is_done()) {
                upkeep.places = HashTable::new();
                upkeep.start_layout(Arc::new(training.finish()));
            }
        } else if upkeep.until_review == 0 && !upkeep.is_replacing {
            self.rows.store(upkeep.review(space, exact_rows, &mut work), Relaxed);
        } else if let Some(block) = upkeep.unlisted.pop_front() {
            if let Some(block) = block.upgrade() {
                upkeep.list(space, &block, &mut work);
            }
            // The first layout helps at once. A later one would help less than its predecessor.
            let mut published = lock(&self.published);
            if upkeep.is_replacing && (upkeep.unlisted.is_empty() || published.is_none()) {
                published.clone_from(&upkeep.layout);
                upkeep.is_replacing = false;
            }
        } else {
            upkeep.until_review = upkeep.until_review.saturating_sub(1);
            return 0;
        }
        work
    }
}

impl Upkeep {
    /// Starts a training or a new layout if one is due. Returns the number of rows.
    fn review(&mut self, space: Space, exact_rows: usize, work: &mut usize) -> usize {
        self.until_review = SEARCHES_PER_REVIEW;
        self.blocks.retain(|block| block.strong_count() > 0);
        let blocks: Vec<Arc<Block>> = self.blocks.iter().filter_map(Weak::upgrade).collect();
        let rows: usize = blocks.iter().map(|block| block.len()).sum();
        let is_outdated =
            rows.max(self.places.len()) > 2 * self.trained_rows || 4 * rows < self.trained_rows;
        if rows > exact_rows && is_outdated {
            self.trained_rows = rows;
            self.training = Some(Training::new(space, sample(&blocks, rows), work));
        } else if let Some(layout) = self.layout.clone()
            && rows > 0
            && layout.lists().rows > 2 * rows
        {
            self.start_layout(layout.centroids.clone());
        }
        rows
    }

    fn start_layout(&mut self, centroids: Arc<Centroids>) {
        let members = vec![Vec::new(); centroids.len()];
        let lists = RwLock::new(Lists { members, numbers: BTreeMap::new(), rows: 0 });
        self.layout = Some(Arc::new(Layout { centroids, lists }));
        self.unlisted = self.blocks.iter().cloned().collect();
        self.is_replacing = true;
    }

    fn list(&mut self, space: Space, block: &Arc<Block>, work: &mut usize) {
        let is_missing = |layout: &&Arc<Layout>| layout.lists().number_of(block).is_none();
        let Some(layout) = self.layout.as_ref().filter(is_missing) else { return };
        // The table takes the highest and the lowest bits of a hash.
        let widen = |hash: u32| (u64::from(hash) << 32) | u64::from(hash);
        let mut point = Vec::new();
        let mut places = Vec::with_capacity(block.len());
        for row in 0..block.len() {
            let value = block.values.get(row);
            let hash = xxh3_64(value) as u32;
            let known = self.places.entry(widen(hash), |it| it.0 == hash, |it| widen(it.0));
            let known = known.or_insert_with(|| {
                space.locate(value, &mut point);
                (hash, layout.centroids.place(&point, work) as u16)
            });
            places.push(known.get().1);
        }
        *work += block.len() * LISTING_WORK;
        layout.add(block, &places);
    }
}

/// Draws pseudo-random values from blocks that have `rows` rows in all.
fn sample(blocks: &[Arc<Block>], rows: usize) -> Strings {
    let mut starts = Vec::with_capacity(blocks.len());
    let mut start = 0;
    for block in blocks {
        starts.push(start);
        start += block.len();
    }
    let mut sample = Strings::default();
    for draw in 0..(centroids::count_for(rows) * SAMPLES_PER_CENTROID) as u64 {
        let row = (xxh3_64(&draw.to_le_bytes()) % rows as u64) as usize;
        let at = starts.partition_point(|start| *start <= row) - 1;
        sample.push(blocks[at].values.get(row - starts[at]));
    }
    sample
}
