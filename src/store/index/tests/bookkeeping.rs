//! Tests of the index's records of segments and truncations.

use super::*;

/// Returns an index of listed segments, each with its number of entries and whether it is damaged.
fn index_of(segments: &[(usize, bool)]) -> Index {
    let mut index = Index::default();
    for (segment, (count, damaged)) in (0..).zip(segments) {
        let new = Segment::new(PathBuf::new(), segment.into());
        index.segments.insert(segment, Segment { damaged: *damaged, listed: true, ..new });
        index.extend(index.range().end, &vec![FrameRef { segment, ..slot(1) }; *count]);
    }
    index
}

#[test]
fn an_empty_segment_is_dead_unless_it_is_inside_a_corrupted_log() {
    assert_eq!(index_of(&[(0, false), (1, false)]).dead(1), [0]);
    let mut index = index_of(&[(0, true), (1, false), (0, false), (1, false)]);
    assert_eq!(index.dead(3), [0, 2]);
    index.missing.push(Part::unknown(9));
    assert_eq!(index.dead(3), [0]);
    let segments =
        [(0, true), (0, false), (2, false), (0, true), (0, false), (1, true), (0, false)];
    let mut index = index_of(&segments);
    assert_eq!(index.dead(6), [0, 1]);
    assert_eq!(index.dead_but_listed(6), [0, 1]);
    index.unlist(&[0]);
    assert_eq!(index.dead_but_listed(6), [1]);
}

#[test]
fn a_segment_counts_as_rewritten_once_its_old_file_cannot_come_back() {
    for (copied, files, expected) in [(true, 1, true), (true, 2, false), (false, 1, false)] {
        let chains = vec![[0; 32]; files];
        let segment = Segment { copied, chains, ..Segment::new(PathBuf::new(), 1) };
        assert_eq!(segment.part().copied, expected, "{copied}, {files}");
    }
}

#[cfg(feature = "cluster")]
#[test]
fn the_size_is_that_of_the_entries_in_the_log() {
    let mut index = index_of(&[(2, false), (3, false)]);
    assert_eq!(index.bytes(), 40);
    index.drop_before(1);
    index.truncate(4);
    assert_eq!(index.bytes(), 24);
}

#[test]
fn truncations_are_remembered_until_a_purge_passes_them() {
    let mut index = index_of(&[(12, false)]);
    index.truncate(12);
    assert_eq!(index.truncations(), 0, "nothing was removed");
    for from in [3, 5, 8, 9] {
        index.truncate(from);
        index.extend(from, &[slot(2); 6]);
    }
    assert_eq!(index.truncations(), 4);
    let since = |index: &Index| [0, 1, 2, 3, 4].map(|count| index.truncated_since(count));
    index.drop_before(2);
    assert_eq!(since(&index), [Some(3), Some(5), Some(8), Some(9), None]);
    index.drop_before(8);
    assert_eq!(since(&index), [Some(5), Some(5), Some(8), Some(9), None]);
}
