//! Files as people save them: each gives the records of the clean file, or a message that names the cause.

use crate::harness::assert_contains;
use clap::Parser;
use henge::message::Body;
use henge::unstable::cli::load_input::{Content, Options, Reader};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use std::collections::BTreeSet;

const CSV: &str = "id,name,a.b\n007,Zoë,\"x, \"\"y\"\"\"\n1e3,Alan,\n";
const JSON_LINES: &str =
    "{\"id\":\"007\",\"name\":\"Zoë\",\"a.b\":\"x, \\\"y\\\"\"}\n{\"id\":\"1e3\",\"name\":\"Alan\",\"a.b\":\"\"}\n";
const RECORDS: [&str; 2] = [r#"007 {"id":"007","name":"Zoë","a.b":"x, \"y\""}"#, r#"1e3 {"id":"1e3","name":"Alan","a.b":""}"#];

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    options: Options,
}

#[derive(Default, Debug)]
struct Outcome {
    /// Each key and its document.
    records: Vec<String>,
    /// Malformed records, and any error that ended the input.
    messages: Vec<String>,
    notes: Vec<String>,
}

fn read(input: impl AsRef<[u8]>, flags: &str) -> Outcome {
    let (options, mut outcome) =
        (Flags::parse_from(["load"].into_iter().chain(flags.split_whitespace())).options, Outcome::default());
    let result = Reader::new(input.as_ref(), &options).and_then(|mut reader| {
        while let Some(entry) = reader.read().inspect_err(|_| outcome.notes = reader.take_notes())? {
            match entry.map(|record| (record.key, record.content)) {
                Ok((key, Content::Body(Body::Json(json)))) => {
                    outcome.records.push(String::from_utf8([key, json].join(&b' ')).unwrap())
                }
                Ok(other) => outcome.records.push(format!("{other:?}")),
                Err(bad) => outcome.messages.push(format!("line {}, column {}: {}", bad.line, bad.column, bad.reason)),
            }
        }
        outcome.notes.extend(reader.take_notes());
        Ok(())
    });
    outcome.messages.extend(result.err().map(|error| format!("stopped at line {}: {}", error.line.unwrap_or(0), error.reason)));
    outcome
}

#[track_caller]
fn assert_records(input: impl AsRef<[u8]>, flags: &str, records: &[&str]) {
    let outcome = read(&input, flags);
    assert!(outcome.messages.is_empty() && outcome.records == records, "{}: {outcome:?}", input.as_ref().escape_ascii());
}

/// Asserts that the input gives `records` records and exactly one message, with all of `parts`.
#[track_caller]
fn assert_message(input: impl AsRef<[u8]>, flags: &str, records: usize, parts: &[&str]) {
    let outcome = read(input, flags);
    assert_eq!((outcome.records.len(), outcome.messages.len()), (records, 1), "{outcome:?}");
    assert_contains(&outcome.messages[0], parts);
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

fn windows_1252(text: &str) -> Vec<u8> {
    text.chars().map(|c| c as u8).collect()
}

#[test]
fn every_format_is_read_with_any_encoding_and_line_ending() {
    let objects: Vec<&str> = JSON_LINES.lines().collect();
    let envelopes = format!("'007' : {}\n\n{{\"key\":\"1e3\",\"value\":{}}}\n", objects[0], objects[1]);
    for (text, flags) in [
        (CSV.to_string(), "--key id"),
        ("id\tname\ta.b\n007\tZoë\tx, \"y\"\n1e3\tAlan\t\n".to_string(), "--key id"),
        (JSON_LINES.to_string(), "--key id"),
        (format!("[{}]", objects.join(",")), "--key id"),
        (format!("// people\n[\n  {},\n]\n", objects.join(",\n  ")), "--key id"),
        (JSON_LINES.replace('{', "{\n  ").replace('}', "\n}"), "--key id"),
        (format!("[\n{{\"key\":\"007\",\"value\":{}}},\n{{\"key\":\"1e3\",\"value\":{}}}]", objects[0], objects[1]), ""),
        (envelopes, ""),
    ] {
        for text in ["\n", "\r\n", "\r"].map(|ending| text.replace('\n', ending)) {
            for text in [text.trim_end_matches(['\r', '\n']).to_string(), format!("\u{feff}{text}"), format!("{text}  ")] {
                assert_records(&text, flags, &RECORDS);
                assert_records(utf16(&format!("\u{feff}{text}"), u16::to_be_bytes), flags, &RECORDS);
                assert_records(utf16(&text, u16::to_le_bytes), &format!("{flags} --encoding utf-16le"), &RECORDS);
            }
            assert_records(windows_1252(&text), &format!("{flags} --encoding windows-1252"), &RECORDS);
        }
    }
}

#[test]
fn table_layouts_give_the_records_of_the_clean_file() {
    let semicolons = "id;name;a.b\n007;Zoë;\"x, \"\"y\"\"\"\n1e3;Alan;\n";
    for text in [
        semicolons.to_string(),
        semicolons.replace(';', "|"),
        format!("sep=:\n{}", semicolons.replace(';', ":")),
        format!("id\n\n{CSV}"),
        format!("[Draft] People, 2024;;\n;;\nExported;today\n{semicolons}"),
        CSV.replace("\n1e3", "\n\n,,\n  \n1e3") + ",,\n\n",
        CSV.replace('\n', ",\n"),
        CSV.replace('\n', " \n"),
        CSV.replace("a.b", "a.b,,"),
        format!("Exported on May 1, 2024, at noon\n{CSV}"),
        "id , name, a.b\n007 , Zoë,\"x, \"\"y\"\"\"\n1e3, Alan, \n".to_string(),
        "id,,name,a.b\n007,,Zoë,\"x, \"\"y\"\"\"\n1e3,,Alan,\n".to_string(),
    ] {
        assert_records(text, "--key id", &RECORDS);
    }
    assert_records(CSV, "--key ID", &RECORDS);
    assert_records("ID,id\na,b\n", "--key id --key-prefix user:", &[r#"user:b {"ID":"a","id":"b"}"#]);
    assert_records("id\n007\n", "--key id", &[r#"007 {"id":"007"}"#]);
    assert_records("id,a\n 1 ,\"x\r\ny\"\n", "--key id", &[r#" 1  {"id":" 1 ","a":"x\r\ny"}"#]);
    assert_records("id\ta\n1\t\"x\" y\n", "--key id --no-quoting", &[r#"1 {"id":"1","a":"\"x\" y"}"#]);
    assert_records("id,a;id\n1,2;3\n", "--key id --delimiter ;", &[r#"3 {"id,a":"1,2","id":"3"}"#]);
}

#[test]
fn titles_and_totals_rows_are_noted() {
    let notes = read("sep=,\nPeople\n,\nid,n\n1,2\nTotal,2\n", "--key id").notes;
    assert_eq!(notes.len(), 2, "{notes:?}");
    assert_eq!(notes[0], "ignoring 1 row above the header on line 4");
    assert_contains(&notes[1], &["line 6", "totals row"]);
    assert!(read("id,n\ntotal,1\nzebra,2\n", "--key id").notes.is_empty());
}

#[test]
fn an_unnamed_column_is_named_by_its_position() {
    let records = [r#"a {"column1":"0","sku":"a","count":"5"}"#, r#"b {"column1":"1","sku":"b","count":""}"#];
    let pandas = ",sku,count\n0,a,5\n1,b,\n";
    let r = "\"\",\"sku\",\"count\"\n\"0\",\"a\",5\n\"1\",\"b\",\n";
    for text in [pandas, r, &r.replace(',', ";"), &pandas.replace(',', "\t")] {
        assert_records(text, "--key sku", &records);
        assert_eq!(read(text, "--key sku").notes, [r#"column 1 has no name, so it is stored as "column1""#]);
    }

    assert_records("Stock,,\n,sku\n7,a\n", "--key column1 --parse column1", &[r#"7 {"column1":7,"sku":"a"}"#]);
    assert_records(",,column1\n0,1,a\n", "--key column1", &[r#"a {"column1_":"0","column2":"1","column1":"a"}"#]);
    assert_records("sku,\na,0\nb,\n", "--key sku", &[r#"a {"sku":"a","column2":"0"}"#, r#"b {"sku":"b"}"#]);
    assert_message("sku,name,\na,Bolt, long,\n", "--key sku", 0, &["line 2", "quote cells"]);
    assert_message(pandas.repeat(2), "--key sku", 4, &["line 4", "repeats the header"]);
    assert_message(",sku\n,a\n", "--key column1", 0, &["line 2, column 1", "is empty"]);
    assert!(read("id,,name\n1,,a\n", "--key id").notes.is_empty());
}

#[test]
fn a_key_may_be_a_path_or_an_object_of_one_member() {
    for (object, field, key) in [
        (r#"{"_id":{"$oid":"65f0"}}"#, "_id", "65f0"),
        (r#"{"_id":{"$oid":"65f0"}}"#, "_id.$oid", "65f0"),
        (r#"{"_id":{"$date":{"$numberLong":"17"}}}"#, "_id", "17"),
        (r#"{"user":{"name":"Ada","id":1e3}}"#, "user.id", "1e3"),
        (r#"{"a":[{"b.c":"x"}]}"#, r"a.0.b\.c", "x"),
        (r#"{"a":{"b":"path"},"a.b":"name"}"#, "a.b", "name"),
    ] {
        assert_records(object, &format!("--key {field}"), &[&format!("{key} {object}")]);
    }

    assert_message(r#"{"n":1,"_id":{"a":1,"b":2}}"#, "--key _id", 0, &["line 1, column 8", "give --key the path"]);
    assert_message(r#"{"user":{"id":null}}"#, "--key user.id", 0, &["line 1, column 2", "a string or a number"]);
    assert_message(r#"{"user":{"id":1}}"#, "--key user.name", 0, &["no field \"user.name\""]);
    assert_message("{\"user\":{\"id\":1}}\n{\"user\":2}", "--key user.id", 1, &["line 2", "is missing"]);
}

#[test]
fn identifiers_keep_their_spelling() {
    for id in ["007", "1e3", "1.50", "-0", "12345678901234567890"] {
        assert_records(format!("id,zip\n{id},{id}"), "--key id", &[&format!(r#"{id} {{"id":"{id}","zip":"{id}"}}"#)]);
    }
    for id in ["1e3", "1.50", "-0", "12345678901234567890"] {
        assert_records(format!("[{{\"id\": {id}}}]"), "--key id", &[&format!(r#"{id} {{"id":{id}}}"#)]);
    }
    assert_message("{\"id\": 007}", "--key id", 0, &["line 1, column 8", "007", "quote it"]);
}

#[test]
fn only_the_named_columns_are_parsed() {
    let records = [r#"1 {"id":"1","n":1.50,"b":true}"#, r#"2 {"id":"2","n":null,"b":[1,2]}"#];
    assert_records("id;n;b\n1;1.50;TRUE\n2;;[1, 2]\n", "--key id --parse n,b", &records);
    for cell in ["12,5", "007", "n/a"] {
        assert_message(format!("id;n\n1;{cell}\n"), "--key id --parse n", 0, &["line 2, column 2", cell, "--parse"]);
    }
    assert_message(CSV, "--key id --parse age", 0, &["no column \"age\"", "\"name\""]);
    assert_message(JSON_LINES, "--key id --parse name", 0, &["only to CSV"]);
}

#[test]
fn a_bad_row_is_reported_with_its_line_and_skipped() {
    for (row, parts) in [
        ("2", ["line 5, column 2", "1 cell, but the table has 2"]),
        ("2,a,b", ["line 5, column 3", "quote cells"]),
        (" ,a", ["line 5, column 1", "\"id\" is empty"]),
        ("id,name", ["line 5", "repeats the header"]),
        ("2,\"5\" nail", ["line 5, column 2", "--no-quoting"]),
        (&format!("{},a", "k".repeat(4_097)), ["line 5", "4097 bytes"]),
    ] {
        for ending in ["\n", "\r\n", "\r"] {
            assert_message(format!("id,name\n1,\"a\nb\"\n\n{row}\n3,c\n").replace('\n', ending), "--key id", 2, &parts);
        }
    }
    assert_message("id, name\n1, \"Ada\"\n", "--key id", 0, &["line 2, column 2", "a space precedes"]);
}

#[test]
fn a_key_may_have_several_parts() {
    let table = "video,user,rating\n7,ada,5\n7,alan,3\n";
    let json = "{\"video\":\"7\",\"user\":\"ada\",\"rating\":\"5\"}\n{\"video\":\"7\",\"user\":\"alan\",\"rating\":\"3\"}\n";
    let keys = |input: &str, flags: &str| {
        let outcome = read(input, flags);
        assert!(outcome.messages.is_empty(), "{outcome:?}");
        Vec::from_iter(outcome.records.iter().map(|record| record.split_once(" {").unwrap().0.to_owned()))
    };
    for input in [table, json] {
        assert_eq!(keys(input, "--key video --key user"), ["7:ada", "7:alan"]);
        assert_eq!(
            keys(input, "--key user --key video --key rating --key-prefix r/ --key-separator /"),
            ["r/ada/7/5", "r/alan/7/3"]
        );
        assert_message(input, "--key video --key name", 0, &["stopped", "\"name\"", "\"rating\""]);
    }

    assert_eq!(keys("a,b\nx:y,z\nx,y:z\nx\\,12:30\n", "--key a --key b"), [r"x\:y:z", "x:y:z", r"x\\:12:30"]);
    assert_eq!(keys(r#"{"a":{"b":1e3},"c":{"$oid":"f0"}}"#, "--key a.b --key c"), ["1e3:f0"]);
    assert_message("a,b\n1,2\n3,\n", "--key a --key b", 1, &["line 3, column 2", "\"b\" is empty"]);
    assert_message("{\"a\":1,\"b\":2}\n{\"a\":1,\"b\":\"\"}", "--key a --key b", 1, &["line 2, column 8", "\"b\" is empty"]);
    assert_message(table, "--key video,user", 0, &["repeat --key"]);
    assert_eq!(Flags::parse_from(["load", "--key", "a", "--key", "b"]).options.key, ["a", "b"]);
}

#[test]
fn different_parts_never_give_one_key() {
    // Every text of one or two characters that can be mistaken for one another.
    let characters = ["a", ":", "\\"];
    let parts = Vec::from_iter(["", "a", ":", "\\"].iter().flat_map(|first| characters.map(|last| format!("{first}{last}"))));
    let mut table = String::new();
    for x in &parts {
        for y in &parts {
            table.extend(parts.iter().map(|z| format!("{x},{y},{z}\n")));
        }
    }

    for separator in [":", "a"] {
        let records = read(&table, &format!("--columns x,y,z --key x --key y --key z --key-separator {separator}")).records;
        let keys = BTreeSet::from_iter(records.iter().map(|record| record.split_once(' ').unwrap().0));
        assert_eq!(keys.len(), parts.len().pow(3));
    }
}

#[test]
fn a_row_that_lacks_its_unnamed_key_column_is_malformed() {
    assert_message("a,b,\n3,4\n", "--key a --key column3", 0, &["line 2, column 3", "is empty"]);
}

#[test]
fn columns_take_the_place_of_a_header() {
    let flags = "--key id --columns id,name,a.b";
    let rows = CSV.split_once('\n').unwrap().1;
    let semicolons = "007;Zoë;\"x, \"\"y\"\"\"\n1e3;Alan;\n";
    for text in [rows, semicolons, &format!("sep=;\n{semicolons}"), &format!("\n,,\n{}", rows.replace('\n', ",\r\n")), CSV] {
        assert_records(text, flags, &RECORDS);
    }
    assert_eq!(read(CSV.replace("name", "Name"), flags).notes, ["ignoring line 1, which has the names of --columns"]);
    assert_records("007, Zoë, x\n", flags, &[r#"007 {"id":"007","name":"Zoë","a.b":"x"}"#]);
    assert_records("007, Zoë,x\n", flags, &[r#"007 {"id":"007","name":" Zoë","a.b":"x"}"#]);
    assert_records("a;b\nc\n", "--key id --columns id", &[r#"a;b {"id":"a;b"}"#, r#"c {"id":"c"}"#]);
    assert_records("1,2;3\n4;5\n", "--key a --columns a,b --parse b", &[r#"1,2 {"a":"1,2","b":3}"#, r#"4 {"a":"4","b":5}"#]);
    assert_records("", &format!("{flags} --format csv"), &[]);

    assert_message(rows, "--key id", 0, &["no column \"id\"", "--columns"]);
    assert_message(rows, "--key id --columns id,name,a,b", 0, &["--columns has 4 names, but the first row has 3 cells"]);
    assert_message(rows, "--key id --columns id,a,a", 0, &["two columns named \"a\""]);
    assert_message(rows, "--key key --columns id,name,a", 0, &["no column \"key\", only \"id\""]);
    assert_message(format!("{rows}3,Ada\n"), flags, 2, &["line 3", "2 cells, but the table has 3"]);
    assert_message("1,2;3\n", "--key a --columns a,b", 0, &["',' or ';'"]);
    assert_message(JSON_LINES, flags, 0, &["only to CSV"]);
}

/// Cells as they are in a file with escapes, and their text. cqlsh quotes a cell only if it has a delimiter or a line break.
const ESCAPED_CELLS: [(&str, &str); 9] = [
    (r#"say \"hi\""#, r#"say "hi""#),
    (r#""say \"hi\"""#, r#"say "hi""#),
    (r#"\"hi\" first"#, r#""hi" first"#),
    (r#""a \"b\", c""#, r#"a "b", c"#),
    (r#""dir,\\""#, r"dir,\"),
    (r"c:\\dir", r"c:\dir"),
    (r"a\,b", "a,b"),
    ("a\\\nb", "a\nb"),
    (r#""a\d ""b""""#, r#"a\d "b""#),
];

#[test]
fn an_escape_works_inside_and_outside_of_quotes() {
    for (cell, text) in ESCAPED_CELLS {
        let record = format!("1 {}", serde_json::json!({ "a": text, "id": "1" }));
        let outcome = read(format!("{cell},1\r\n"), r"--key id --columns a,id --escape \");
        assert!(outcome.records == [record.as_str()] && outcome.messages.is_empty() && outcome.notes.is_empty(), "{outcome:?}");
        assert_records(format!("a ,id\n{cell},1"), r"--key id --escape \", &[&record]);
    }
    assert_records("id,a\r\n1,x^\r\ny\r\n", "--key id --escape ^", &[r#"1 {"id":"1","a":"x\r\ny"}"#]);
    assert_records("id,a\n1,x^,y\\", "--key id --escape ^", &[r#"1 {"id":"1","a":"x,y\\"}"#]);
    assert_message("id,a\n1,\"x\\\"\n", r"--key id --escape \", 0, &["line 2", "not closed"]);
    assert_message("id;a\n", "--key id --delimiter ; --escape ;", 0, &["--escape is also the delimiter"]);
}

#[test]
fn an_escape_that_is_not_declared_is_named() {
    for (cell, _) in &ESCAPED_CELLS[..4] {
        assert_message(format!("id,a\n1,x\n2,{cell}\n"), "--key id", 1, &["line 3", r"--escape '\'"]);
    }
    assert_records("id,a,b\n1,c:\\new,\"c:\\\"\n", "--key id", &[r#"1 {"id":"1","a":"c:\\new","b":"c:\\"}"#]);
    assert_records("id,a\n1,x\\\"\n", "--key id --backslashes text", &[r#"1 {"id":"1","a":"x\\\""}"#]);
}

#[test]
fn the_sequences_of_cqlsh_are_decoded_or_named() {
    for (cell, decoded, as_text) in [
        (r"10\\xa0km", "10\u{a0}km", r"10\xa0km"),
        (r#""a,\\r\\nb\\t""#, "a,\r\nb\t", r"a,\r\nb\t"),
        (r"c:\\\\new", r"c:\new", r"c:\\new"),
    ] {
        let (table, flags) = (format!("{cell},1\r\n"), r"--key id --columns a,id --escape \");
        let record = |text: &str| format!("1 {}", serde_json::json!({ "a": text, "id": "1" }));
        assert_message(&table, flags, 0, &["line 1, column 1", "may be an escape", "--backslashes cqlsh"]);
        assert_records(&table, &format!("{flags} --backslashes cqlsh"), &[&record(decoded)]);
        assert_records(&table, &format!("{flags} --backslashes text"), &[&record(as_text)]);
    }

    // A list, and a text that holds JSON.
    let flags = "--key id --columns id,a --parse a --backslashes cqlsh";
    assert_records(r"1,['a\\\\b\\n']", flags, &[r#"1 {"id":"1","a":["a\\b\n"]}"#]);
    assert_records(r#"1,[\"a\\\\n\"]"#, flags, &[r#"1 {"id":"1","a":["a\n"]}"#]);
    assert_message(r"1,\N", r"--key id --columns id,a --escape \", 0, &["line 1, column 2", r"\N may be an escape"]);
}

#[test]
fn a_value_that_equals_the_name_of_the_key_is_no_header() {
    for (table, key, keys) in [
        ("id,state,code\n1,Ohio,OH\n2,Idaho,ID\n3,Iowa,IA\n", "ID", "1 2 3"),
        ("id,state,code\n\n2,Idaho,ID\n", "ID", "2"),
        ("id,note,code\n1,\"a\nb\",OH\n2,Idaho,ID\n", "ID", "1 2"),
        ("Export;2024-01-01\nid;name\n1;Ann\n", "id", "1"),
        ("id,state\nOH,Ohio\nID,Idaho\n", "ID --header-line 1", "OH ID"),
        ("name,value,kind\nname,value,x\n", "name --header-line 1", "name"),
        ("user,role\nann,user\nbo,user\n", "user", "ann bo"),
    ] {
        let outcome = read(table, &format!("--key {key}"));
        let found = Vec::from_iter(outcome.records.iter().map(|record| record.split_once(' ').unwrap().0));
        assert_eq!((found.join(" "), outcome.messages.len()), (keys.into(), 0), "{outcome:?}");
    }
    assert_message("code,state\nID,Idaho\nIA,Iowa\n", "--key id", 0, &["stopped at line 1", "line 2", "--header-line"]);
    assert_message("no,state,code\n1,Ohio,\n2,Idaho,ID\n3,Iowa,IA\n", "--key ID", 0, &["stopped at line 1", "line 3"]);
    assert_message("id,a\n1,x\n", "--key id --header-line 200", 0, &["line 200", "first 100 rows"]);
}

#[test]
fn a_title_that_names_the_key_is_not_taken_for_the_header() {
    for title in [
        "Sorted by,name\n\n",
        "Sorted by,Name\n",
        "Sorted by,name\nDate,today\n",
        "Sorted by,Name\nAuthor,Bo\n",
        "Sorted by;name\n\n",
        "name,Ann\n,\n",
    ] {
        let table = format!("{title}name,city\nAnn,Oslo\n");
        let line = title.lines().count() + 1;
        assert_message(&table, "--key name", 0, &[&format!("stopped at line {line}"), "line 1", "--header-line"]);
        assert_records(&table, &format!("--key name --header-line {line}"), &[r#"Ann {"name":"Ann","city":"Oslo"}"#]);
    }
    for title in ["Sorted by,Name\n\n", "Sorted by,name\n"] {
        assert_message(format!("{title}name,2023\nAnn,5\n"), "--key name", 0, &["line 1", "--header-line"]);
    }
}

#[test]
fn a_second_header_with_other_columns_stops_the_load() {
    assert_message("id,name,city\n1,Ann,Oslo\nid,city,name\n2,Rome,Bo\n", "--key id", 0, &["stopped at line 3", "header"]);
    let first = format!("id,name,city\n{}", "1,Ann,Oslo\n".repeat(200));
    for header in ["id,city,name", "City,ID,Name", "\u{feff}\"id\",\"city\",\"name\"", "id,zip,street", "ID,2023,2024", "id,city"] {
        assert_message(format!("{first}{header}\n2,Rome,Bo\n"), "--key id", 200, &["stopped at line 202", "header"]);
    }
    assert_message(format!("{first}ID,Name,City\n2,Bo,Rome\n"), "--key id", 201, &["line 202", "repeats the header"]);
    assert_message("name,id\nAnn,1\n", "--key id --columns id,name", 0, &["stopped at line 1", "--columns"]);
    assert_records("name,value\nname,shop\n", "--key name --header-line 1", &[r#"name {"name":"name","value":"shop"}"#]);
}

#[test]
fn a_surplus_cell_is_an_error_even_if_it_is_empty() {
    for (table, line) in [
        ("id,name,phone,note\n1,Ann,555,\n2,Lee, Bo,556,\n", "line 3"),
        ("id,name,phone,note\n2,Lee,Bo,556,\n1,Ann,555,\n", "line 2"),
        ("id,name,phone,\n1,Ann,555\n2,Lee,Bo,556\n", "line 3"),
        ("id,name,phone,note,\n1,Ann,555,,\n2,Lee,Bo,556,,\n", "line 3"),
    ] {
        assert_message(table, "--key id", 1, &[line, "quote cells"]);
    }
    assert_message("2,Lee,Bo,556,\n1,Ann,555,\n", "--key a --columns a,b,c,d", 1, &["line 1", "quote cells"]);
    assert_eq!(read("id,name,note\n1,Ng, Al,\n2,Lee, Bo,\n", "--key id").messages.len(), 2);
    for table in ["id,a\n1,x,\n2,y,\n", "id, a\n1, x,\n2, y,\n"] {
        assert_records(table, "--key id", &[r#"1 {"id":"1","a":"x"}"#, r#"2 {"id":"2","a":"y"}"#]);
    }
}

#[test]
fn quotes_that_may_join_whole_rows_stop_the_load() {
    for delimiter in ["\t", ",", ";", "|"] {
        for table in ["id/title\n1/\"Open end\n2/Plain\n3/The 12\"\n", "id/title/n\r1/\"Open end/5\r2/Plain/6\r3/The 12\"/7"] {
            let table = table.replace('/', delimiter);
            assert_message(&table, "--key id", 0, &["stopped at line 2", "--no-quoting", "--quoting"]);
            let rows = ["--no-quoting", "--quoting"].map(|flag| read(&table, &format!("--key id {flag}")).records.len());
            assert_eq!(rows, [3, 1], "{table}");
        }
    }
    for (table, flag) in [("id,a\n1,\"Open\n2,12\"\n", r"--escape \"), ("id,a,b\n1,\"Open, x\n2,12\",y\n", "")] {
        assert_eq!(read(table, &format!("--key id {flag}")).records.len(), 0, "{table}");
    }
    assert_records("id,a\n1,\"Main St\nSalem, OR\"\n", "--key id", &[r#"1 {"id":"1","a":"Main St\nSalem, OR"}"#]);
}

#[test]
fn a_point_that_may_group_thousands_is_named() {
    for delimiter in [";", "\t", "|"] {
        let table = |first: &str| format!("sku/stock\na/{first}\nb/-1.250\n").replace('/', delimiter);
        assert_message(table("987"), "--key sku --parse stock", 1, &["line 3, column 2", "-1.250", "--decimal-point"]);
        for (first, flag) in [("987", "--decimal-point"), ("0.125", ""), ("12.5", ""), ("1234.567", "")] {
            let records = read(table(first), &format!("--key sku --parse stock {flag}")).records;
            assert_eq!(records[1], r#"b {"sku":"b","stock":-1.250}"#);
        }
    }
    assert_records("sku,stock\nb,1.250\n", "--key sku --parse stock", &[r#"b {"sku":"b","stock":1.250}"#]);
}

#[test]
fn indentation_is_not_taken_for_padding() {
    let rows = "0, hello\n1,    indented\n";
    assert_records(rows, "--key n --columns n,a", &[r#"0 {"n":"0","a":" hello"}"#, r#"1 {"n":"1","a":"    indented"}"#]);
    assert_records(format!("n, a\n{rows}"), "--key n", &[r#"0 {"n":"0","a":"hello"}"#, r#"1 {"n":"1","a":"indented"}"#]);
    assert_records(
        "0, a,\n1, b, c\n",
        "--key n --columns n,a,b",
        &[r#"0 {"n":"0","a":"a","b":""}"#, r#"1 {"n":"1","a":"b","b":"c"}"#],
    );
    assert_records("id | count\n 7 |     5\n", "--key id", &[r#"7 {"id":"7","count":"5"}"#]);
}

#[test]
fn an_ambiguous_table_stops_with_one_message() {
    assert_message("id,a,a\n1,2,3\n", "--key id", 0, &["stopped at line 1", "two columns named \"a\""]);
    assert_message("id,a;id\n1,2;3\n", "--key id", 0, &["',' or ';'", "--delimiter"]);
    assert_message(format!("People\n{CSV}"), "--key number", 0, &["no column \"number\"", r#""id", "name", "a.b""#]);
    assert_message("id,a\n1,x\n2,\"open\n3,y\n", "--key id", 1, &["stopped at line 3", "not closed"]);
    // A lenient parser would see one row with the right number of cells.
    assert_message("id,a\n1,\"Ada\n2,\"Alan\"\n", "--key id", 0, &["stopped at line 2", "not closed"]);
    assert_message(CSV, "", 0, &["CSV", "--key"]);
}

#[test]
fn a_bad_object_is_reported_with_its_line_and_skipped() {
    for (object, parts) in [
        ("{\"a\":1}", ["line 3, column 1", "\"id\" is missing"]),
        ("{\"a\":1,\"id\":\"\"}", ["line 3, column 8", "is empty"]),
        ("{\"id\":null}", ["line 3, column 2", "a string or a number"]),
        ("null", ["line 3, column 1", "expected an object"]),
    ] {
        assert_message(format!("{{\"id\":1}}\r\n\r\n{object}\r\n{{\"id\":2}}"), "--key id", 2, &parts);
        assert_message(format!("[\r{{\"id\":1}},\r{object},\r{{\"id\":2}}]"), "--key id", 2, &parts);
    }
    assert_message("{\"id\":1\n{\"id\":2}\n", "--key id", 1, &["line 1, column 8", "end of line"]);
    assert_message(format!("People\n{JSON_LINES}"), "--key id", 2, &["line 1", "\"People\""]);
}

#[test]
fn json_that_does_not_fit_the_options_stops_with_one_message() {
    assert_message(JSON_LINES.repeat(600), "", 0, &["--key", r#""id", "name", "a.b""#]);
    assert_message(JSON_LINES, "--key ID", 0, &["no field \"ID\"", r#""id", "name""#]);
    for wrapped in [r#"{"count":1,"people":[{"id":1}]}"#, "{\n \"people\": [\n  {\"id\": 1}\n ]\n}\n"] {
        assert_message(wrapped, "--key id", 0, &["inside \"people\"", "jq"]);
    }
    assert_message("[{\"id\":1},\n {\"id\":2 \"a\":3},\n {\"id\":3}]", "--key id", 1, &["stopped at line 2: column 10"]);
    assert_message("[{\"id\":1},\n {\"id\":\"2},\n {\"id\":3}]", "--key id", 1, &["stopped at line 2", "parsing a string"]);
    assert_message("[{\"id\":1},\r {'id':2}]", "--key id", 1, &["stopped at line 2: column 3", "standard JSON"]);
}

#[test]
fn an_array_that_is_cut_anywhere_is_named_as_truncated() {
    let array = "[\n {\"id\": \"a]\\\"\", \"b\": [1, {}]},\n {\"id\": 2}\n]";
    for length in 1..array.len() {
        let complete = ["}]}", "2}"].iter().filter(|end| array[..length].contains(**end)).count();
        assert_message(&array[..length], "--key id", complete, &["stopped", "truncated"]);
    }
}

#[test]
fn a_record_may_end_in_a_later_chunk() {
    let object = r#"{"$serde_json::private::RawValue":[-1.5e+3,true,"\u00e9\"é"],"id":1}"#;
    let record = format!("1 {}", object.replace(r"\u00e9", "é"));
    for padding in 65_536 - object.len()..65_536 {
        assert_records(format!("[{}{object}]", " ".repeat(padding)), "--key id", &[&record]);
    }
}

#[test]
fn undecodable_input_is_named() {
    for start in [&b"PK\x03\x04\x14\0"[..], b"\x1f\x8b\x08\0", b"\xff\xfe\0\0i\0\0\0", b"HENGEBAK\x07\0"] {
        assert_message(start, "--key id", 0, &["stopped at line 1", "docs/use/import-export.md"]);
    }
    assert_message(utf16("id\n1\n", u16::to_le_bytes), "--key id --columns id", 0, &["zero bytes", "--encoding utf-16le"]);
    assert_message(windows_1252(CSV), "--key id", 0, &["stopped at line 2", "not valid UTF-8", "--encoding windows-1252"]);
    // An unpaired surrogate, and half a code unit.
    for end in [&[0x00, 0xd8, b'\n', 0][..], b"x"] {
        let input = [&utf16("\u{feff}id\na\nb", u16::to_le_bytes), end].concat();
        assert_message(input, "--key id", 0, &["stopped at line 3", "not valid UTF-16LE"]);
    }

    // Beyond the first chunk, the records before the bad byte are loaded.
    let long = "x".repeat(70_000);
    for (text, flags) in [
        (format!("id,a\n1,{long}\n2,ë\n"), "--key id"),
        (format!("[\n{{\"id\":1,\"a\":\"{long}\"}},\n{{\"id\":\"ë\"}}]"), "--key id"),
        (format!("\n'a' : '{long}'\n'b' : 'ë'\n"), ""),
    ] {
        assert_message(windows_1252(&text), flags, 1, &["stopped at line 3", "--encoding windows-1252"]);
    }
}

#[test]
fn an_oversized_record_is_named() {
    let huge = "x".repeat(8_500_000);
    assert_message(format!("{{\"id\":\"{huge}\"}}\n{{\"id\":1}}"), "--key id", 1, &["line 1, column 1", "exceeds the limit"]);
    assert_message(
        format!("[{{\"id\":1}},\n{{\"id\":\"{huge}\"}}]"),
        "--key id",
        1,
        &["stopped at line 2", "exceeds the limit", "jq"],
    );
    assert_message(format!("id\r\n1\r\n\"{huge}"), "--key id", 1, &["stopped at line 3", "exceeds the limit"]);
}

#[test]
fn malformed_envelopes_are_reported() {
    for (members, part) in [
        (r#""value":1,"text":"a""#, "second value"),
        (r#""base64":"*""#, "base64"),
        (r#""counter":1.5"#, "64-bit integer"),
        (r#""set":[]"#, "non-empty"),
        (r#""value":1,"content_type":"a/b""#, "applies only"),
        (r#""text":"","content_type":"png""#, "not a valid content type"),
        (r#""value":1,"expiry_ms":0"#, "Unix time"),
        (r#""type":"list","value":[]"#, "must be \"zset\""),
        (r#""type":"zset","text":"a""#, "applies only"),
        (r#""type":"zset","value":{}"#, "at least one member"),
        (r#""type":"zset","value":{"a":1,"b":null}"#, "score of \"b\""),
        (r#""name":"Ada""#, "--key FIELD"),
        (r#""expiry_ms":5"#, "missing \"value\""),
    ] {
        assert_message(format!("{{\"key\":\"k\",{members}}}"), "", 0, &["line 1", part]);
    }
    assert_message("[INFO] started\n'a' : 'x'\n'b' : 1\n", "", 2, &["line 1, column 1"]);
}

proptest! {
    #![proptest_config(Config { cases: 100, failure_persistence: None, rng_seed: RngSeed::Fixed(47), ..Config::default() })]

    #[test]
    fn any_cells_survive_a_table(
        cells in prop::collection::vec("[a\"',;\t\r\n é\\\\]{0,6}", 1..6),
        delimiter in "[,;\t|]",
        repeats in 1..2_000_usize,
    ) {
        // A long first cell moves the others across buffer boundaries.
        let cells: Vec<String> = ["x\"".repeat(repeats * 3)].into_iter().chain(cells).collect();
        let mut writer = csv::WriterBuilder::new().delimiter(delimiter.as_bytes()[0]).from_writer(Vec::new());
        writer.write_record(["cell", "id"]).unwrap();
        cells.iter().for_each(|cell| writer.write_record([cell, "k"]).unwrap());
        let expected: Vec<_> = cells.iter().map(|cell| format!("k {}", serde_json::json!({ "cell": cell, "id": "k" }))).collect();
        prop_assert_eq!(read(writer.into_inner().unwrap(), "--key id --quoting").records, expected);
    }

    #[test]
    fn any_cells_survive_escapes(
        cells in prop::collection::vec(("[an\",;\r\n é\\\\]{0,6}", any::<bool>()), 1..6),
        padding in 65_520..65_540_usize,
    ) {
        // The padding moves the cells across the end of a buffer.
        let mut table = format!("{},k\n", "x".repeat(padding));
        for (cell, is_quoted) in &cells {
            let (quote, special) = if *is_quoted { ("\"", "\"\\") } else { ("", "\"\\,\r\n") };
            let escaped = String::from_iter(cell.chars().flat_map(|c| special.contains(c).then_some('\\').into_iter().chain([c])));
            table += &format!("{quote}{escaped}{quote},k\n");
        }
        let record = |cell: &String| format!("k {}", serde_json::json!({ "cell": cell, "id": "k" }));
        let expected = Vec::from_iter(cells.iter().map(|(cell, _)| record(cell)));
        let flags = r"--key id --columns cell,id --escape \ --backslashes text --delimiter , --quoting";
        prop_assert_eq!(&read(table, flags).records[1..], expected);
    }
}
