//! Counts the tombstones that reads pass behind many removed rows.

use super::*;

type Row = (u32, u32);
type Queues = Node<TableSet<Row>>;

/// The result of a read, and the number of tombstones that it has passed.
fn counted<T>(read: impl FnOnce() -> T) -> (T, u64) {
    let (result, meter) = meter::run(Limit::Command, read);
    (result.unwrap(), meter.passed_tombstones)
}

/// A node whose base has these rows, and a row below and above them.
fn filled(backend: &Backend, rows: &[Row]) -> Queues {
    let mut node = Queues::new(backend.clone());
    node.state.extend(rows.iter().copied().chain([(0, 0), (u32::MAX, 0)]));
    node.checkpoint(1);
    node
}

/// Restarts from a checkpoint that is not flushed. Its header goes through JSON, as in a snapshot.
fn restarted(node: Queues, backend: &Backend, index: u64) -> Queues {
    let mut saved = node.freeze(index).0;
    saved.1 = serde_json::from_str(&serde_json::to_string(&saved.1).unwrap()).unwrap();
    drop(node);
    Queues::open(backend.clone(), &saved).unwrap()
}

#[test]
fn the_first_read_behind_removed_rows_passes_few_tombstones() {
    const ROWS: u32 = 12_000;
    let orders: [fn(&mut [Row]); 5] = [
        |_| {},
        |rows| rows.reverse(),
        |rows| fastrand::Rng::with_seed(1).shuffle(rows),
        |rows| rows.sort_by_key(|row| row.1.reverse_bits()),
        |rows| rows.sort_by_key(|row| row.1 % 256),
    ];
    for (case, order) in orders.into_iter().enumerate().take(volume(1, orders.len())) {
        // The tombstones stay in the current changes, or are spread over all layers, or that with restarts.
        for layers in 0..3 {
            let directory = tempfile::tempdir().unwrap();
            let backend = in_directory(directory.path());
            let mut rows: Vec<Row> = (0..ROWS).map(|number| (1, number)).collect();
            let mut node = filled(&backend, &rows);
            order(&mut rows);
            for (index, rows) in (2..).zip(rows.chunks(3_010)) {
                rows.iter().for_each(|row| assert!(node.state.remove(row)));
                match (layers, index) {
                    (0, _) => {}
                    (_, 2) => drop(node.checkpoint(index)),
                    (1, _) => drop(node.freeze(index)),
                    _ => node = restarted(node, &backend, index),
                }
            }
            let mut queue = node.state.prefix(&1);
            let (row, tombstones) = counted(|| if (case + layers) % 2 == 0 { queue.next() } else { queue.next_back() });
            // The probes of the last 32 removals still wait. A range between two of them that has no sample is in no
            // gap, which leaves about 100 tombstones for each, however many rows were removed.
            assert!(row.is_none() && tombstones < 4_096, "order {case}, layers {layers}: {tombstones}");
        }
    }
}

#[test]
fn the_queues_of_tenants_keep_their_gaps_through_appends_and_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let backend = in_directory(directory.path());
    let rows = |numbers: std::ops::Range<u32>| numbers.flat_map(|number| (1..=8).map(move |tenant| (tenant, number)));
    let mut node = filled(&backend, &rows(0..2_000).collect::<Vec<_>>());
    rows(0..2_000).for_each(|row| assert!(node.state.remove(&row)));
    // Each of these splits a gap, so the limit of gaps is reached twice.
    node.state.extend(rows(2_000..4_500));
    for index in [2, 3] {
        node = if index == 2 { node } else { restarted(node, &backend, index) };
        let (heads, tombstones) = counted(|| (1..=8).flat_map(|it| node.state.prefix(&it).next()).collect::<Vec<_>>());
        assert!(heads.into_iter().eq(rows(2_000..2_001)) && tombstones < 100, "{tombstones}");
    }
}

#[test]
fn without_saved_gaps_a_removal_passes_a_bounded_number_of_tombstones_and_a_read_the_rest_once() {
    let directory = tempfile::tempdir().unwrap();
    let backend = in_directory(directory.path());
    let rows: Vec<Row> = (0..16_000).map(|number| (1, number)).collect();
    let mut node = filled(&backend, &rows);
    rows[..14_000].iter().for_each(|row| assert!(node.state.remove(row)));
    let mut saved = node.freeze(2).0;
    saved.1.forget_gaps();
    assert!(!serde_json::to_string(&saved.1).unwrap().contains("gaps"));
    drop(node);
    let mut node = Queues::open(backend, &saved).unwrap();
    let most = rows[14_000..14_600].iter().map(|row| counted(|| node.state.remove(row)).1).max().unwrap();
    assert!((4_096..4_200).contains(&most), "{most}");
    drop(node);

    let node = Queues::open(in_directory(directory.path()), &saved).unwrap();
    assert_eq!(counted(|| node.state.range(..(1, 6_000)).next_back()), (Some((0, 0)), 6_000));
    assert_eq!(counted(|| node.state.prefix(&1).next()), (Some((1, 14_000)), 8_000));
    assert_eq!(counted(|| node.state.prefix(&1).next()), (Some((1, 14_000)), 0));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(volume(1, 4)))]

    #[test]
    fn no_gap_hides_a_row(seed: u64) {
        let directory = tempfile::tempdir().unwrap();
        let mut random = fastrand::Rng::with_seed(seed);
        let backend = in_directory(directory.path());
        let mut model: BTreeSet<Row> = (0..3_000).map(|it| (1 + it % 3, it / 3)).collect();
        let mut node = filled(&backend, &Vec::from_iter(model.clone()));
        model.extend([(0, 0), (u32::MAX, 0)]);
        for index in 2..80 {
            let tenant = random.u32(1..4);
            let first = random.u32(..1_000);
            let mut rows: Vec<Row> = (first..first + random.u32(..400)).map(|number| (tenant, number)).collect();
            random.shuffle(&mut rows);
            let inserts_in_8 = [0, 0, 1, 7][random.usize(..4)];
            for row in rows {
                match random.u8(..8) < inserts_in_8 {
                    true => prop_assert_eq!(node.state.insert(row), model.insert(row)),
                    false => prop_assert_eq!(node.state.remove(&row), model.remove(&row)),
                }
            }
            let range = (tenant, first)..(tenant + random.u32(..2), first + 300);
            match random.u8(..8) {
                0 => drop(node.checkpoint(index)),
                1 | 2 => node = restarted(node, &backend, index),
                3 => prop_assert!(node.state.range(range.clone()).eq(model.range(range).copied())),
                4 => prop_assert!(node.state.range(range.clone()).rev().eq(model.range(range).rev().copied())),
                _ => {}
            }
        }
        prop_assert!(node.state.iter().eq(model));
    }
}
