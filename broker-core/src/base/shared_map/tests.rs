//! Tests `SharedMap` against `BTreeMap` as a model.

use super::{MapNode, SharedMap, WIDTH_MAX};
use proptest::prelude::{Strategy, any, prop, prop_assert_eq, prop_oneof, proptest};
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
enum MapChange {
    Insert(u16, u8),
    Remove(u16),
    Write(u16, u8),
    Push(u16, u8),
    PopFirst,
}

fn changes() -> impl Strategy<Value = Vec<MapChange>> {
    // A small key range makes keys repeat, and many operations make nodes split and merge.
    let key = 0_u16..600;
    let change = prop_oneof![
        (key.clone(), any::<u8>()).prop_map(|(key, value)| MapChange::Insert(key, value)),
        key.clone().prop_map(MapChange::Remove),
        (key.clone(), any::<u8>()).prop_map(|(key, value)| match value {
            0..32 => MapChange::PopFirst,
            _ => MapChange::Push(key, value),
        }),
        (key, any::<u8>()).prop_map(|(key, value)| MapChange::Write(key, value)),
    ];
    prop::collection::vec(change, 0..2_000)
}

fn apply(map: &mut SharedMap<u16, u8>, model: &mut BTreeMap<u16, u8>, change: &MapChange) {
    match *change {
        MapChange::Insert(key, value) => assert_eq!(map.insert(key, value), model.insert(key, value)),
        MapChange::Remove(key) => assert_eq!(map.remove(&key), model.remove(&key)),
        MapChange::Push(key, mut value) => {
            map.push(key, value);
            model.insert(key, value);
            let is_last = model.keys().next_back() == Some(&key);
            assert_eq!(map.get_last_mut(&key), is_last.then_some(&mut value));
        }
        MapChange::PopFirst => assert_eq!(map.pop_first(), model.pop_first().map(|(_, value)| value)),
        MapChange::Write(key, value) => {
            let (ours, theirs) = (map.get_mut(&key), model.get_mut(&key));
            assert_eq!(ours.as_deref(), theirs.as_deref());
            ours.into_iter().chain(theirs).for_each(|stored| *stored = value);
        }
    }
}

proptest! {
    #[test]
    fn matches_btree_map_and_clones_are_isolated(before in changes(), after in changes(), from in 0_u16..600) {
        let (mut map, mut model) = (SharedMap::new(), BTreeMap::new());
        before.iter().for_each(|change| apply(&mut map, &mut model, change));
        let (copy, model_copy, mut walk) = (map.clone(), model.clone(), map.walk());
        after.iter().for_each(|change| apply(&mut map, &mut model, change));
        for (map, model) in [(&map, &model), (&copy, &model_copy)] {
            prop_assert_eq!(map.len(), model.len());
            prop_assert_eq!(map.is_empty(), model.is_empty());
            prop_assert_eq!(map.iter().collect::<Vec<_>>(), model.iter().collect::<Vec<_>>());
            let rest: Vec<_> = map.iter_from(|key| key.cmp(&from)).collect();
            prop_assert_eq!(rest, model.range(from..).collect::<Vec<_>>());
            (0..600).for_each(|key| assert_eq!(map.get(&key), model.get(&key)));
        }
        let walked: Vec<_> = std::iter::from_fn(|| walk.next(|key, value| (*key, *value))).collect();
        prop_assert_eq!(walked, model_copy.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn ascending_inserts_fill_nodes_and_removals_free_them() {
    let mut map: SharedMap<u32, ()> = (0..10_000).map(|key| (key, ())).collect();
    assert!(nodes(&map.root) < 10_000 / WIDTH_MAX + 20);
    (0..10_000).filter(|key| key % 50 > 0).for_each(|key| assert!(map.remove(&key).is_some()));
    assert!(nodes(&map.root) < 60, "{} nodes for {} entries", nodes(&map.root), map.len());
    (0..10_000).step_by(50).for_each(|key| assert!(map.remove(&key).is_some()));
    assert_eq!((nodes(&map.root), map.len()), (1, 0));
}

#[test]
fn a_seek_finds_the_same_key_as_a_search_from_the_root() {
    let map: SharedMap<u32, ()> = (0..40_000).map(|key| (key * 7_919 % 120_011, ())).collect();
    for distance in [1, 2, 30, 100, 2_500, 50_000] {
        let mut iter = map.iter();
        for wanted in (0..170_000).step_by(distance) {
            map.seek(&mut iter, |key| key.cmp(&wanted));
            assert_eq!(iter.peek_key(), map.iter_from(|key| key.cmp(&wanted)).peek_key(), "{wanted}");
        }
    }
}

#[test]
fn serializes_like_btree_map() {
    let model: BTreeMap<u16, u8> = (0..100).map(|key| (key * 7, 3)).collect();
    let map: SharedMap<u16, u8> = model.clone().into_iter().collect();
    let bytes = postcard::to_allocvec(&map).expect("the map can be encoded");
    assert_eq!(bytes, postcard::to_allocvec(&model).expect("the map can be encoded"));
    assert_eq!(postcard::from_bytes::<SharedMap<u16, u8>>(&bytes), Ok(map));
}

fn nodes<K, V>(node: &MapNode<K, V>) -> usize {
    match node {
        MapNode::Leaf(_) => 1,
        MapNode::Inner(children) => 1 + children.iter().map(|(_, child)| nodes(child)).sum::<usize>(),
    }
}
