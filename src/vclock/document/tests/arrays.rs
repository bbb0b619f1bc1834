//! Edits of JSON text inside arrays, with unusual names and number spellings.

use super::*;

#[test]
fn a_value_set_inside_an_array_reads_back_and_leaves_its_neighbors_unchanged() {
    let cases = (doc(), doc(), prop::collection::vec(name().prop_filter("no index", |name| name.parse::<u8>().is_err()), 0..3));
    check("array edits", 300, cases, |(neighbor, value, names)| {
        let around = |element: Doc| Array(vec![neighbor.clone(), element, neighbor.clone()]).text();
        let path = Path::from_segments(["1".to_owned()].iter().chain(&names)).unwrap();
        let before = around(Scalar("0".into()));
        let after = array::edit(before.as_bytes(), &path.segments_below(&Path::ROOT), Some(value.text().as_bytes()));
        let after = String::from_utf8(after.unwrap().unwrap()).unwrap();
        prop_assert_eq!(TestKey::with(&after).text(&path), Some(value.text()));
        let paths = Vec::from_iter(path.ancestors().chain([path.clone(), path.push("0").unwrap()]));
        let one_by_one =
            Vec::from_iter(paths.iter().map(|path| array::select(after.as_bytes(), &path.segments_below(&Path::ROOT))));
        prop_assert_eq!(array::select_all(after.as_bytes(), &paths), one_by_one);
        prop_assert_eq!(after, around(Doc::set(None, &names, value)));
        Ok(())
    });
}

#[test]
fn merging_into_an_element_follows_rfc_7396() {
    check("element merges", 300, (doc(), patch()), |(target, patch)| {
        let merged = array::merge(target.text().as_bytes(), patch.unnormalized_text().as_bytes());
        let merged = merged.and_then(|json| TestKey::with(std::str::from_utf8(&json).unwrap()).text(&Path::ROOT));
        prop_assert_eq!(merged, (patch.text() != "null").then(|| Doc::merge_patch(Some(target), &patch).text()));
        Ok(())
    });
}
