//! Every adapter passes every HTTP case, and every case catches its bug.

use idem_conformance::http::{Case, Framework, Variant, Verdict, cases, run, run_mutations};

fn names_with(wanted: Verdict, run: impl FnOnce(&[Case]) -> Vec<Verdict>) -> Vec<&'static str> {
    let cases = Vec::from_iter(cases());
    let verdicts = cases.iter().zip(run(&cases));
    verdicts
        .filter(|(_, verdict)| *verdict == wanted)
        .map(|(case, _)| case.name)
        .collect()
}

fn conforms(framework: Framework) {
    // Only the packaging tier builds the compiled applications with telemetry.
    let has_telemetry = !framework.is_compiled();
    for variant in [Variant::Plain]
        .into_iter()
        .chain(has_telemetry.then_some(Variant::Telemetry))
    {
        assert_eq!(framework.missing(variant), None);
        let failed = names_with(Verdict::Failed, |cases| run(framework, variant, cases));
        assert!(
            failed.is_empty(),
            "{framework:?} ({variant:?}) fails {failed:#?}; repeat one with cargo xtask conformance http --case"
        );
    }
}

macro_rules! tests {
    ($($name:ident: $framework:ident),+ $(,)?) => {$(
        #[test]
        fn $name() {
            conforms(Framework::$framework);
        }
    )+};
}

tests!(
    axum: Axum,
    fastapi: Fastapi,
    django: Django,
    drf: Drf,
    flask: Flask,
    express: Express,
    express_minified: ExpressMinified,
    nestjs: Nestjs,
    net_http: NetHttp,
    gin: Gin,
    echo: Echo,
    spring: Spring,
    gateway: Gateway,
);

#[test]
fn each_http_case_catches_its_bug() {
    assert_eq!(Framework::Express.missing(Variant::Plain), None);
    let passed = names_with(Verdict::Passed, run_mutations);
    assert!(
        passed.is_empty(),
        "apps/bugs.txt has no bug that fails {passed:#?}"
    );
}
