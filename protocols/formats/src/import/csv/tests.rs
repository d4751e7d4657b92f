//! CSV as people save it gives the samples of a clean file, or an error that names the option.

use super::{Options, Zone};
use crate::import::Layout;
use crate::import::tests::{Contents, assert_error, read};

/// 2026-03-04T12:00:00Z.
const NOON_MS: i64 = 1_772_625_600_000;
/// When Berlin's clocks were put forward and back in 2026.
const SUMMER_MS: std::ops::Range<i64> = 1_774_746_000_000..1_792_890_000_000;

fn read_with(mut options: Options, flags: &[(&str, &str)], text: impl AsRef<[u8]>) -> Contents {
    let berlin = Zone::new(|ms| if SUMMER_MS.contains(&ms) { 7_200_000 } else { 3_600_000 });
    for (name, value) in flags {
        let zones = |name: &str| (name == "Europe/Berlin").then(|| berlin.clone());
        options.set(name, value, zones).expect("a valid option");
    }
    read(&Layout::Csv(Box::new(options)), text)
}

fn csv(flags: &[(&str, &str)], text: impl AsRef<[u8]>) -> Contents {
    read_with(Options::default(), flags, text)
}

#[track_caller]
fn assert_samples(found: &Contents, wanted: &[&str]) {
    let noon = NOON_MS.to_string();
    let wanted: Vec<_> = wanted.iter().map(|sample| sample.replace("NOON", &noon)).collect();
    assert_eq!((&found.samples, &found.errors), (&wanted, &vec![]));
}

#[test]
fn saved_files_give_the_samples_of_the_clean_one() {
    for text in [
        "name,host,timestamp,value\nload,a,T,1234.5\nload,b,T,-0.25\n",
        "\u{feff}Name;host;Timestamp;Value\r\nload;a;T;1234,5\r\nload;b;T;-0,25",
        "sep=;\nname;host;time;value;\nload;a;T;1.234,5;\n;;;;\n\nload;b;T;−0,25;\n;;;;\n",
        "name\thost\ttime\tvalue\rload\ta\tT\t1\u{a0}234,5\rload\tb\tT\t-2,5E-01\r",
        "Load report,,,\n,,,\n# Exported: 2026-03-05\nDate,2026-03-05\nvalue , time , host , name\n\
         (ms),,,\n \"1,234.5\" , T , a , load\n-.25,T,\"b\",load\n",
        "metric|labels|ts|value\nload|host=a|T|1'234.5\nload|{host=\"b\"}|T|-0.25\n\
         Total|||1234.25\n",
        "series,time,value\n\"load{host=\"\"a\"\"}\",T,1234.5\nseries,time,value\n\
         \"{__name__=\"\"load\"\", host=\"\"b\"\"}\",T,-0.25\n",
        "tags;time;value\n{\"__name__\":\"load\",\"host\":\"a\"};T;1234.5\n\
         __name__=\"load\",host=\"b\";T;-0.25\n",
        "\"Time\",\"load{host=\"\"a\"\"}\",\"load{host=\"\"b\"\"} \"\nT,1234.5,\nT,null,-0.25\n",
        "wann;host;load\nT;a;1234,5\nT;b;-0,25\nSumme;;1234,25\n",
        ",host,load\nT,a,1234.5\nT,b,-0.25\n",
        "Date,Time (UTC),host,load\n2026-03-04,12:00,a,1234.5\n2026-03-04,12:00:00,b,-0.25\n",
    ] {
        let text = [',', ';', '\t', '|', ' '].iter().fold(text.to_owned(), |text, after| {
            text.replace(&format!("T{after}"), &format!("2026-03-04T12:00:00Z{after}"))
        });
        println!("{text}");
        let wanted = ["__name__=load,host=a NOON 1234.5", "__name__=load,host=b NOON -0.25"];
        assert_samples(&csv(&[], &text), &wanted);
    }
}

#[test]
fn times_are_read_in_many_spellings() {
    let berlin = ("timezone", "Europe/Berlin");
    for (time, flags) in [
        ("1772625600", &[][..]),
        ("1772625600,000", &[]),
        ("1,772,625,600,000", &[]),
        ("1772625600000000", &[]),
        ("1772625600000000000", &[]),
        ("2026-03-04 17:30:00.000+05:30", &[]),
        ("2026/3/4 07:00 -0500", &[]),
        ("20260304T120000Z", &[]),
        ("2026-03-04 12:00:00 +0000 UTC", &[]),
        ("Wed, 04 Mar 2026 13:00:00 CET", &[]),
        ("Wed Mar 04 2026 13:00:00 GMT+0100 (Central European Standard Time)", &[]),
        ("March 4th, 2026 at 12:00 PM UTC", &[]),
        ("04/Mar/2026:12:00:00 +0000", &[]),
        ("04.03.2026 13:00", &[berlin]),
        ("3/4/2026 1:00:00 PM", &[berlin, ("date-order", "mdy")]),
        ("04-03-26 14:00", &[("timezone", "+02:00"), ("date-order", "dmy")]),
        ("46085.54167", &[berlin, ("time-format", "excel")]),
        ("20260304-1300", &[berlin, ("time-format", "custom:20060102-1504")]),
        ("4 Mar 26 1:00:00.0pm +01", &[("time-format", "custom:_2 Jan 06 3:04:05.999pm Z07")]),
    ] {
        println!("{time}");
        assert_samples(&csv(flags, format!("time;up\n{time};1\n")), &["__name__=up NOON 1.0"]);
    }
}

#[test]
fn a_later_cell_decides_an_ambiguous_one() {
    let first = |text: &str| csv(&[("timezone", "UTC")], text).samples[0].clone();
    let at = |value| format!("__name__=a {NOON_MS} {value}");
    assert_eq!(first("time;a\n04/03/2026 12:00;1,234\n13/03/2026 12:00;0,5\n"), at("1.234"));
    assert_eq!(first("time;a\n03/04/2026 12:00;1,234\n03/13/2026 12:00;0.5\n"), at("1234.0"));
    assert_eq!(first("time,a\n1772625600,1.234\n1772625601,\"1.234,5\"\n"), at("1234.0"));
    assert_eq!(first("time,a\n1772625600,1.234\n"), at("1.234"));
}

#[test]
fn what_is_ambiguous_or_wrong_is_an_error_with_its_remedy() {
    let z = "2026-03-04T12:00:00Z";
    for (text, parts) in [
        (
            format!("time;a\n{z};1,234\n"),
            &["line 2 (offset 7)", "--decimal point if it is 1234"][..],
        ),
        (format!("time\ta\n{z}\t1.234\n"), &["ambiguous", "--decimal comma if it is 1234"]),
        (format!("time;a\n{z};1.5\n{z};1,5\n"), &["line 3", "\"1,5\" in column \"a\""]),
        (format!("time,a\n{z},1,5\n"), &["column 3", "decimal comma"]),
        (format!("time,a,b\n{z},1,2\n{z},1"), &["line 3", "expected 3 columns, found 2"]),
        (format!("time,a\n{z},\"1\n{z},2\n"), &["line 2", "never closed"]),
        (format!("time,a,b\n{z},1,12 ms\n"), &["without units", "--label-columns 3"]),
        (format!("time,a\n{z},1\n{z},#DIV/0!\n"), &["line 3", "not a number", "empty the cell"]),
        (format!("time,host,value\n{z},a,1\n"), &["--metric NAME"]),
        (format!("time,a,a\n{z},1,2\n"), &["two columns", "--skip-columns"]),
        (format!(",time,a\n0,{z},1\n"), &["--skip-columns 1"]),
        (format!("start,end,a\n{z},{z},1\n"), &["--time-column"]),
        (format!("{z},1\n{z},2\n"), &["no header", "--format"]),
        ("time,a\n03/04/2026 12:00Z,1\n".into(), &["ambiguous", "--date-order dmy"]),
        ("time,a\n13/04/2026 12:00Z,1\n04/13/2026 12:00Z,1\n".into(), &["line 3", "--date-order"]),
        ("time,a\n13/04/26 12:00Z,1\n".into(), &["two digits", "--date-order ymd"]),
        ("time,a\n2026-03-04 12:00,1\n".into(), &["no time zone", "--timezone UTC"]),
        ("time,a\n2026-03-04 12:00 IST,1\n".into(), &["not a time", "--time-format"]),
        ("time,a\n2026-02-30T12:00:00Z,1\n".into(), &["not a time"]),
        ("time,a\n46085.5,1\n".into(), &["--time-format excel"]),
        ("time,a\n20260304,1\n".into(), &["--time-format custom:20060102"]),
        ("time,a\n1.77263E+12,1\n".into(), &["scientific notation"]),
        ("a,time\n1,1772625600\n1,177".into(), &["line 3", "no Unix time"]),
        ("PK\u{3}\u{4}".into(), &["save it as CSV"]),
    ] {
        assert_error(&csv(&[], &text), parts);
    }

    let berlin = |time| csv(&[("timezone", "Europe/Berlin")], format!("time,a\n{time},1\n"));
    assert_error(&berlin("2026-10-25 02:30"), &["put back"]);
    assert_error(&berlin("2026-03-29 02:30"), &["does not exist"]);
    assert_samples(&berlin("2026-10-25 03:00"), &["__name__=a 1792893600000 1.0"]);
}

#[test]
fn a_code_page_has_to_be_named() {
    let text = b"time;ort;a\n1772625600;K\xf6ln \x80;1\n";
    assert_error(&csv(&[], text), &["line 2", "--encoding windows-1252"]);
    let found = csv(&[("encoding", "windows-1252")], text);
    assert_samples(&found, &["__name__=a,ort=Köln € NOON 1.0"]);
}

#[test]
fn the_user_can_say_what_columns_are() {
    let text = "n,at,code,web 1,\"{x=\"\"y\"\"}\"\n0,1772625600,200,1,2\n";
    let flags =
        [("time-column", "2"), ("skip-columns", "n"), ("label-columns", "code"), ("metric", "m")];
    let wanted = ["__name__=m,code=200,series=web 1 NOON 1.0", "__name__=m,code=200,x=y NOON 2.0"];
    assert_samples(&csv(&flags, text), &wanted);
}

#[test]
fn the_guards_of_an_export_are_removed() {
    let text = "\u{feff}__name__,'=x,name,time,value,__timestamp__,__value__\n\
                up,'=1+1,'007,\" a\r\n\"\"b\"\" \",''c,2026-03-04T12:00:00.000Z,-Inf\n\
                ,,n,,,2026-03-04T12:00:00.000Z,stale\n";
    let first = "=x==1+1,__name__=up,name=007,time= a\r\n\"b\" ,value='c NOON -inf";
    assert_samples(&csv(&[], text), &[first, "name=n NOON stale"]);
    let other = "name,a,b,c,time,value\nup,'-1,'tis,=\"007\",1772625600,NaN\n";
    assert_samples(&csv(&[], other), &["__name__=up,a=-1,b='tis,c=007 NOON NaN"]);
}

#[test]
fn a_request_is_read_as_victoria_metrics_reads_it() {
    let post = |format, text| read_with(Options::of_request(NOON_MS), &[("format", format)], text);
    let found = post("2:metric:ask,3:metric:bid,1:label:ticker", "'A,B',1.234,,more\n'=C',,4\n");
    assert_samples(
        &found,
        &["__name__=ask,ticker=A,B NOON 1.234", "__name__=bid,ticker==C' NOON 4.0"],
    );

    let dated = "1:time:custom:2006-01-02 15:04,2:metric:a";
    for text in ["2026-03-04 12:00,0.5", "Title\nat;a\n2026-03-04 12:00;0,5\n"] {
        assert_samples(&post(dated, text), &["__name__=a NOON 0.5"]);
    }

    let found = post(dated, "2026-03-04 25:00,1\n2026-03-04 12:00,2\n");
    assert_error(&found, &["line 1 ", "not a time"]);
    assert_eq!(found.samples.len(), 1);
    assert_error(&post("1:label:a,2:metric:b", "a,b\nx,y\nx,1\n"), &["line 2 ", "not a number"]);
    assert_error(&post("1:label:a,2:metric:b", "garbage\n"), &["expected 2 columns"]);
    assert_error(&post("1:label:a,2:metric:b", "x;1,5\n"), &["separator=comma", "=semicolon"]);

    for format in ["", "1:label:a", "0:metric:a", "1:metric:a,1:label:b", "1:time:x,2:metric:a"] {
        assert!(Options::of_request(0).set("format", format, |_| None).is_err(), "{format}");
    }
}

#[test]
fn an_export_that_is_cut_within_a_line_is_an_error() {
    let head = "__name__,__timestamp__,__value__\na,1772625600,1\n";
    let text = format!("{head}b,1772625600,378.75");
    for at in head.len() + 1..=text.len() {
        let found = csv(&[], &text[..at]);
        assert_error(&found, &[&format!("line 3 (offset {})", head.len()), "no line end"]);
        assert_eq!(found.samples.len(), 1);
    }

    assert_error(&csv(&[], "__name__,__timestamp__,__value__"), &["line 1 ", "no line end"]);
    let other = csv(&[], "time,a\n1772625600,378");
    assert_samples(&other, &["__name__=a NOON 378.0"]);
    assert!(other.notes[0].contains("no line end"), "{other:?}");
}

#[test]
fn the_first_row_that_replaces_a_value_is_named() {
    let notes =
        |rows: &str| csv(&[], format!("name,time,value\n{}", rows.replace('T', "177262560"))).notes;
    assert_eq!(notes("a,T0,1\nb,T0,2\na,T0,1\na,T1,3\n"), [""; 0]);
    let [note] = &notes("a,T0,1\nb,T0,2\n\na,T0,3\nb,T0,4\n")[..] else { panic!("one note") };
    assert!(["line 5 ", "seconds", "--label-columns"].iter().all(|part| note.contains(part)));
}

#[test]
fn a_zone_in_the_header_must_agree_with_the_option() {
    let read = |column: &str, zone: Option<&str>, time: &str| {
        let flags = Vec::from_iter(zone.map(|zone| ("timezone", zone)));
        csv(&flags, format!("{column},a\n2026-{time},1\n"))
    };
    let berlin = Some("Europe/Berlin");
    let found = read("Time (UTC)", berlin, "03-04 12:00");
    assert_error(&found, &["\"Time (UTC)\"", "--timezone Europe/Berlin"]);
    assert_error(&read("Time (CET)", Some("UTC"), "03-04 12:00"), &["(CET)", "--timezone UTC"]);
    assert_error(&read("Time (CET)", None, "03-04 12:00"), &["no time zone"]);

    for (column, zone, time) in [
        ("time_utc", Some("+00:00"), "03-04 12:00"),
        ("Time (UTC)", berlin, "03-04 12:00Z"),
        ("Time (UTC+2)", None, "03-04 14:00"),
        ("Time (CET)", berlin, "03-04 13:00"),
    ] {
        assert_samples(&read(column, zone, time), &["__name__=a NOON 1.0"]);
    }

    assert_eq!(read("Time (CET)", berlin, "07-04 13:00").samples.len(), 1);
}

#[test]
fn a_column_whose_meaning_is_in_doubt_is_an_error_that_names_the_option() {
    let rows: String = (0..30).map(|n| format!("{},m,{n}.5,1\n", 1_772_625_600 + n)).collect();
    let utc = ("timezone", "UTC");
    for (flags, text, words) in [
        (&[utc][..], "Date,m,Duration\n2026-03-04,1,12:00:00\n".to_owned(), "--time-column 1,3"),
        (&[], format!("time,name,rtt,value\n{rows}"), "--skip-columns 3"),
        (&[("time-format", "unix_ms")], "time,m\n1772625600,1\n".to_owned(), "unix_s"),
    ] {
        let errors = format!("{:?}", csv(flags, &text).errors);
        assert!(errors.contains(words), "{text}: {errors}");
    }

    let named = csv(&[utc, ("time-column", "Date,Start")], "Date,m,Start\n2026-03-04,1,12:00:00\n");
    assert_samples(&named, &["__name__=m NOON 1.0"]);
}

#[test]
fn a_zone_in_the_header_that_is_not_understood_is_not_taken_for_utc() {
    for name in
        ["(GMT Daylight Time)(-60)", "Time (UTC+2h)", "Time (UTC\u{2212}5)", "Time (GMT+5.5)"]
    {
        let text = format!("\"{name}\",m\n2026-03-04 13:00:00,1\n");
        let errors = format!("{:?}", csv(&[], &text).errors);
        assert!(errors.contains("--timezone"), "{name}: {errors}");
        assert_samples(&csv(&[("timezone", "Europe/Berlin")], &text), &["__name__=m NOON 1.0"]);
    }
}
