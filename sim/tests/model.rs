//! The quick model-checking cases. `cargo sim model` runs all of them.

#[test]
fn quick_models_hold() {
    for case in sim::model::cases().into_iter().filter(|case| case.is_quick) {
        case.run().unwrap_or_else(|failure| panic!("{}: {failure}", case.name));
    }
}
