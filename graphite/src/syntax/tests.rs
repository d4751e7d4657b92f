//! What targets mean, and where their errors are.

use super::*;

fn parsed(target: &str) -> Result<Expr, SyntaxError> {
    parse(target, &Options::default())
}

fn arguments(target: &str, options: &Options) -> Vec<Kind> {
    let Kind::Call(call) = parse(target, options).unwrap().kind else { panic!("{target}") };
    call.args.into_iter().map(|argument| argument.value.kind).collect()
}

#[test]
fn pipes_templates_and_tagged_names_become_calls() {
    for (target, expected) in [
        (" f ( a.{b,c}.d[0-2] ,\n g( ) , x = 1 ) ", "f(a.{b,c}.d[0-2],g(),x=1)"),
        ("a.b|f(1) | g(c|h(), n='x')", "g(f(a.b,1),h(c),n='x')"),
        ("a.b|c", "a.b|c"),
        ("a.'b<1>'.c:d~é@#%", "a.'b<1>'.c:d~é@#%"),
        (r"f(a\,b\(c\),d\=e)", r"f(a\,b\(c\),d\=e)"),
        ("template(f(a.$1.$2x,$2,'$1'), 'b*', 3)", "f(a.b*.3x,3,'$1')"),
        ("template(a.$host.$h.$other, h='x', host='y')|f()", "f(a.y.x.$other)"),
        ("template(f(template($a.$b, a='x'), $a), a='y', b='z')", "f(x.z,'y')"),
        ("template($1, 'a.*')", "a.*"),
        ("f(a.b;dc=x)", "f(seriesByTag('name=a.b','dc=x'))"),
    ] {
        assert_eq!(parsed(target).unwrap().to_string(), expected);
    }

    let options = Options { template: vec![("1".into(), "c".into())], ..Options::default() };
    for (target, expected) in
        [("template(a.$1, 'b')", "a.c"), ("template(a.$1)", "a.c"), ("a.$1", "a.$1")]
    {
        assert_eq!(parse(target, &options).unwrap().to_string(), expected);
    }
}

#[test]
fn words_are_constants_or_paths() {
    let options = Options::default();
    let numbers = [20.0, -1.5, 0.25, 3.0, 1e-3, -2e3, f64::INFINITY].map(Kind::Number);
    assert_eq!(arguments("f(+20,-1.5,.25,3.,1e-3,-2E3,INF)", &options), numbers);
    let keywords = [Kind::Bool(true), Kind::Bool(false), Kind::None];
    assert_eq!(arguments("f(True,false,None)", &options), keywords);
    let paths = arguments("f(45a,1.2.3,1e,5xx.*,nan,infinity,true.a,-a,none_)", &options);
    assert!(paths.iter().all(|kind| matches!(kind, Kind::Path(_))), "{paths:?}");
}

#[test]
fn strings_keep_the_backslashes_of_regular_expressions() {
    let target = r#"f("a\"b'", 'a\'b\"', "\d\\\1", '', "a""b")"#;
    for (escape_all, expected) in [
        (false, ["a\"b'", "a'b\\\"", r"\d\\\1", "", "a\"\"b"]),
        (true, ["a\"b'", "a'b\"", r"d\\1", "", "a\"\"b"]),
    ] {
        let options = Options { escape_all, ..Options::default() };
        assert_eq!(arguments(target, &options), expected.map(|text| Kind::Text(text.into())));
    }
}

#[test]
fn errors_say_where_and_what() {
    for (target, position, message) in [
        ("", 1, "expected a path or a function call, but the target ends"),
        ("sum(", 5, "expected an argument, but the target ends"),
        ("é)", 2, "expected the end of the target, but found ')'"),
        ("f(a,,2)", 5, "expected an argument, but found ','"),
        ("f(a b)", 5, "expected ',' or ')', but found 'b'"),
        ("f(a, 'b)", 6, "the string is not closed"),
        ("a | b", 5, "expected a function call after the pipe"),
        ("f(é, a.{b)", 8, "'{' is not closed"),
        (" 42", 2, "expected a path or a function call, but found a constant"),
        ("a;b", 1, "a tag after a path"),
        ("template(a)", 1, "template() needs"),
        ("template(a, b)", 13, "the value of a template's variable"),
    ] {
        let error = parsed(target).unwrap_err().to_string();
        let expected = format!("at character {position}: {message}");
        assert!(error.starts_with(&expected), "{target}: {error}");
    }
}

#[test]
fn large_targets_hit_limits() {
    let nested = |depth| format!("{}a{}", "f(".repeat(depth), ")".repeat(depth));
    assert!(parsed(&nested(DEPTH_MAX)).is_ok());

    for (target, problem) in [
        (nested(DEPTH_MAX + 1), Problem::TooDeep),
        ("f(".repeat(50_000), Problem::TooDeep),
        (format!("a{}", "|f()".repeat(30_000)), Problem::TooDeep),
        ("a".repeat(TARGET_BYTES_MAX + 1), Problem::TooLong),
        (format!("template({}, '{}')", "$1".repeat(9_000), "a".repeat(9_000)), Problem::TooLong),
        (format!("f({}a)", "a,".repeat(PATHS_MAX)), Problem::TooManyPaths),
        (format!("template(a{})", ",1".repeat(VARIABLES_MAX + 1)), Problem::TooManyVariables),
        (format!("f({}a)", format!("{},", "?".repeat(900)).repeat(30)), Problem::TooComplex),
        (format!("f({}a)", r"seriesByTag('name=~\pL{99}'),".repeat(3)), Problem::TooComplex),
    ] {
        assert_eq!(parsed(&target).unwrap_err().problem, problem);
    }
}

#[test]
fn the_first_path_of_a_name() {
    for (name, path) in [
        ("a.b", Some("a.b")),
        ("scale(sumSeries(a.{b,c}.*,d),2.000)", Some("a.{b,c}.*")),
        ("f('x,y', 1.5, true, a)", Some("a")),
        ("a.b, 0.1)", Some("a.b")),
        ("a (avg: 1.0)", Some("a")),
        ("f(a.b;dc=x,2)", Some("a.b")),
        ("404", Some("404")),
        ("sumSeries(seriesByTag('a=b'))", None),
        ("", None),
    ] {
        assert_eq!(first_path(name), path, "{name}");
    }
}
