//! A slab: records of one size, without holes.
//!
//! The records lie in pages, so a slab grows without copies. Pages grow with their slab. The allocator maps large
//! pages one by one and returns them to the system, so the memory of deleted records can hold values of any size.

/// A new page takes at least this fraction of its slab.
const PAGE_DIVISOR: usize = 8;

/// The sizes of pages, in bytes.
const PAGE_BYTES_MIN: usize = 1 << 10;
const PAGE_BYTES_MAX: usize = 4 << 20;

/// The bytes of a page that are left to the allocator's header. The header then needs no extra page from the operating
/// system.
const ALLOCATOR_BYTES: usize = 32;

/// The place of a record in its slab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) page: u16,
    pub(crate) record: u16,
}

/// Records of one size.
#[derive(Debug, Clone)]
pub(crate) struct Slab {
    /// No page is empty.
    pages: Vec<Vec<u8>>,
    record_bytes: usize,
}

impl Slab {
    pub(crate) fn new(record_bytes: usize) -> Self {
        Self {
            pages: Vec::new(),
            record_bytes,
        }
    }

    #[inline]
    pub(crate) fn get(&self, Address { page, record }: Address) -> &[u8] {
        let start = usize::from(record) * self.record_bytes;
        &self.pages[usize::from(page)][start..start + self.record_bytes]
    }

    pub(crate) fn get_mut(&mut self, Address { page, record }: Address) -> &mut [u8] {
        let start = usize::from(record) * self.record_bytes;
        &mut self.pages[usize::from(page)][start..start + self.record_bytes]
    }

    /// The address of the last record. The slab must not be empty.
    pub(crate) fn last(&self) -> Address {
        let page = self.pages.len() - 1;
        let record = self.pages[page].len() / self.record_bytes - 1;
        Address {
            page: u16::try_from(page).expect("a slab has less than 250 GiB"),
            record: u16::try_from(record).expect("a page has at most 2^16 records"),
        }
    }

    /// Adds a blank record.
    pub(crate) fn push(&mut self) -> Address {
        match self.pages.last_mut() {
            Some(page) if page.len() < page.capacity() => {
                page.resize(page.len() + self.record_bytes, 0);
            }
            _ => {
                let mut page = Vec::with_capacity(self.next_page_records() * self.record_bytes);
                page.resize(self.record_bytes, 0);
                self.pages.push(page);
            }
        }
        self.last()
    }

    fn next_page_records(&self) -> usize {
        let bytes = (self.capacity_bytes() / PAGE_DIVISOR).next_power_of_two();
        let bytes = bytes.clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX) - ALLOCATOR_BYTES;
        (bytes / self.record_bytes).clamp(1, 1 << u16::BITS)
    }

    /// The memory of all pages, in bytes.
    pub(crate) fn capacity_bytes(&self) -> usize {
        self.pages.iter().map(Vec::capacity).sum()
    }

    /// Removes a record. The last one takes its address.
    pub(crate) fn swap_remove(&mut self, Address { page, record }: Address) {
        let (last_page, earlier) = self.pages.split_last_mut().expect("the record exists");
        let last = last_page.len() - self.record_bytes;
        let start = usize::from(record) * self.record_bytes;
        match earlier.get_mut(usize::from(page)) {
            Some(page) => page[start..][..self.record_bytes].copy_from_slice(&last_page[last..]),
            None => last_page.copy_within(last.., start),
        }
        last_page.truncate(last);
        self.pages.pop_if(|page| page.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The smallest records reach the limit on the records of a page.
    #[test]
    fn pages_follow_the_size_of_their_slab() {
        for (record_bytes, count) in [(12, 600_000), (264, 30_000)] {
            let mut slab = Slab::new(record_bytes);
            let first = slab.push();
            let fits = |slab: &Slab, records: usize| {
                slab.capacity_bytes() <= records * record_bytes * 5 / 4 + 2 * PAGE_BYTES_MIN
            };
            for records in 2..=count {
                slab.push();
                assert!(fits(&slab, records), "{records} records");
            }
            assert!(slab.pages.len() < 80, "{} pages", slab.pages.len());
            for records in (0..count).rev() {
                slab.swap_remove(first);
                assert!(fits(&slab, records), "{records} records");
            }
            assert_eq!(slab.capacity_bytes(), 0);
        }
    }
}
