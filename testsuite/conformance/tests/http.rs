//! Every adapter passes every HTTP case, and every case catches its bug.

use idem_conformance::http::{Case, Framework, Variant, Verdict, cases, is_long, run, run_mutations};

/// Telemetry patches how a framework handles requests and errors. Only a long run repeats the other cases with it.
fn cases_of(variant: Variant) -> Vec<Case> {
    let is_about_the_framework = |case: &Case| {
        ["results::", "requests::", "operator::"]
            .iter()
            .any(|file| case.name.starts_with(file))
    };
    cases()
        .filter(|case| variant == Variant::Plain || is_long() || is_about_the_framework(case))
        .collect()
}

fn names_with(
    wanted: Verdict,
    cases: &[Case],
    run: impl FnOnce(&[Case]) -> Vec<Verdict>,
) -> Vec<&'static str> {
    let verdicts = cases.iter().zip(run(cases));
    verdicts
        .filter(|(_, verdict)| *verdict == wanted)
        .map(|(case, _)| case.name)
        .collect()
}

fn conforms(framework: Framework) {
    // Only the weekly check of versions builds the compiled applications with telemetry.
    let has_telemetry = !framework.is_compiled();
    for variant in [Variant::Plain]
        .into_iter()
        .chain(has_telemetry.then_some(Variant::Telemetry))
    {
        assert_eq!(framework.missing(variant), None);
        let failed = names_with(Verdict::Failed, &cases_of(variant), |cases| {
            run(framework, variant, cases)
        });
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
    let passed = names_with(Verdict::Passed, &cases_of(Variant::Plain), run_mutations);
    assert!(
        passed.is_empty(),
        "apps/bugs.txt has no bug that fails {passed:#?}"
    );
}
