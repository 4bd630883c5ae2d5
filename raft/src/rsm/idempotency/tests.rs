//! Keys against a map, and their limits on nodes with different histories.

use super::*;

const CALLERS: [Option<&str>; 3] = [None, Some("ada"), Some("bob")];

fn key(id: u64, fingerprint: u64, lifetime_s: u64) -> LoggedKey {
    LoggedKey::from_words([0, id, fingerprint, lifetime_s])
}

fn copy(keys: &IdempotencyCache, now_ms: u64) -> IdempotencyCache {
    let (bytes, mut records) = keys.save();
    IdempotencyCache::read(&mut records, bytes, now_ms).unwrap()
}

#[test]
fn keys_agree_with_a_map_across_expiry_and_snapshots() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut keys = IdempotencyCache::default();
    let mut model = BTreeMap::<u64, (u64, u64, String)>::new();
    let mut now_ms = 0;
    let mut frozen = (keys.save(), model.clone(), now_ms);
    for step in 0..40_000 {
        now_ms += 10 * random.u64(..10);
        let id = random.u64(..200);
        let fingerprint = random.u64(..2);
        let lifetime_s = 1 << random.u32(..9);
        let key = key(id, fingerprint, lifetime_s);
        match model.get(&id).filter(|(end_ms, ..)| now_ms < *end_ms) {
            Some((_, first, _)) if *first != fingerprint => assert!(keys.find(key, now_ms).is_err()),
            Some((.., reply)) => assert_eq!(keys.find(key, now_ms), Ok(Some(reply.clone()))),
            None => {
                assert_eq!(keys.find(key, now_ms), Ok(None));
                let reply = step.to_string().repeat((1 << random.u32(..14)) - 1);
                // Bob's keys are always charged, so that all of them can be dropped.
                match id % 4 {
                    3 => keys.keep_uncharged(key, now_ms, &reply),
                    caller => keys.keep(key, CALLERS[caller as usize], now_ms, &reply),
                }
                model.insert(id, (now_ms + 1_000 * lifetime_s, fingerprint, reply));
            }
        }
        match random.u16(..2_000) {
            0 => {
                let ((bytes, mut records), old, old_ms) = frozen;
                (keys, model, now_ms) = (IdempotencyCache::read(&mut records, bytes, old_ms).unwrap(), old, old_ms);
                frozen = (keys.save(), model.clone(), now_ms);
            }
            1..5 => frozen = (keys.save(), model.clone(), now_ms),
            5..8 => {
                keys.drop_keys_of(Some("bob"), now_ms);
                model.retain(|id, _| id % 4 != 2);
            }
            8..50 => keys.free(now_ms),
            _ => {}
        }
    }
    let (bytes, records) = keys.save();
    assert!(IdempotencyCache::skip(&mut records.take(bytes - 1), bytes).is_err());
    (0..keys.chunks.len()).for_each(|_| keys.free(now_ms + 260_000));
    assert_eq!((keys.usage(), keys.holders().count()), (KeyUsage::default(), 0));
}

#[test]
fn nodes_refuse_the_same_keys_whatever_they_have_freed_or_restored() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut one = IdempotencyCache::default();
    let mut two = IdempotencyCache::default();
    let mut now_ms = 0;
    let mut refused = 0;
    let limit = 100_000;
    for _ in 0..30_000 {
        now_ms += random.u64(..40);
        let caller = CALLERS[random.usize(..3)];
        let key = key(random.u64(..3_000), 0, 1 << random.u32(..9));
        assert_eq!(one.find(key, now_ms), two.find(key, now_ms));
        let room = one.check_room(caller, limit, now_ms);
        assert_eq!(room, two.check_room(caller, limit, now_ms));
        refused += u64::from(room.is_err());
        if room.is_ok() && one.find(key, now_ms) == Ok(None) {
            let reply = "r".repeat(1 << random.u32(..13));
            [&mut one, &mut two].into_iter().for_each(|keys| keys.keep(key, caller, now_ms, &reply));
        }
        match random.u16(..1_000) {
            0 => [&mut one, &mut two].into_iter().for_each(|keys| keys.drop_keys_of(caller, now_ms)),
            1..20 => two = copy(&two, now_ms),
            20..200 => two.free(now_ms),
            _ => {}
        }
    }
    assert!((3_000..27_000).contains(&refused), "{refused}");
}

#[test]
fn a_caller_that_fills_its_keys_leaves_room_until_they_are_dropped() {
    let mut keys = IdempotencyCache::default();
    let reply = "r".repeat(3 << 20);
    let limit = 8 << 20;
    let mut count = 0;
    while keys.check_room(Some("reader"), limit, 0).is_ok() {
        keys.keep(key(count, 0, 60), Some("reader"), 0, &reply);
        count += 1;
    }
    assert_eq!((count, keys.check_room(None, limit, 0)), (3, Ok(())));
    keys.keep(key(9, 0, 60), None, 0, "1");
    let holders: Vec<_> = keys.holders().map(|holder| (holder.caller, holder.keys)).collect();
    assert_eq!(holders, [(Some("reader".to_owned()), 3), (None, 1)]);
    keys.drop_keys_of(Some("reader"), 0);
    assert_eq!((keys.check_room(Some("reader"), limit, 0), keys.usage().count), (Ok(()), 1));
}

#[test]
fn keys_from_before_the_limits_lose_large_replies_when_memory_is_short() {
    let mut keys = IdempotencyCache { uncharged_bytes_max: 2_000, ..IdempotencyCache::default() };
    let large = "r".repeat(1_500);
    for (id, (reply, kept)) in (0..).zip([(&*large, &*large), (&large, &large), (&large, REPLY_DROPPED), ("7", "7")]) {
        keys.keep_uncharged(key(id, 0, 60), 0, reply);
        assert_eq!(keys.find(key(id, 0, 60), 0), Ok(Some(kept.to_owned())));
    }
}

#[test]
fn a_record_that_is_not_charged_has_the_bytes_of_format_4() {
    let mut keys = IdempotencyCache::default();
    keys.keep_uncharged(LoggedKey::from_words([1, 2, 3, 4]), 5, "ok");
    let mut saved = Vec::new();
    keys.save().1.read_to_end(&mut saved).unwrap();
    assert_eq!(saved, [[1, 2, 3, 4_005, 2].map(u64::to_le_bytes).as_flattened(), b"ok"].concat());
}
