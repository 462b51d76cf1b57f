//! In each language, an ordinary handler heals by itself.

use idem_conformance::orders::{Recipe, run};

macro_rules! tests {
    ($($name:ident: $recipe:ident),+ $(,)?) => {$(
        #[test]
        fn $name() {
            run(Recipe::$recipe);
        }
    )+};
}

tests!(rust: Rust, python: Python, node: Node, go: Go, java: Java, gateway: Gateway);
