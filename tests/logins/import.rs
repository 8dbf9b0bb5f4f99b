//! Tests of the import of accounts from a spreadsheet.

use filegrid_harness::sftp::own_key;

use super::*;

#[track_caller]
fn import(server: &Server, query: &str, file: &[u8], status: u16) -> Value {
    let target = format!("/ftpaccounts/import?{query}");
    expect(
        status,
        server.request(
            &server.token,
            "POST",
            &target,
            &[("Content-Type", "text/csv")],
            file,
        ),
    )
}

type LineAndCause = (u64, &'static str);

fn names(list: &Value) -> Vec<String> {
    list.as_array()
        .unwrap()
        .iter()
        .map(|row| text(&row["username"]))
        .collect()
}

#[test]
fn a_file_is_previewed_and_imported_and_can_be_sent_again() {
    let server = Server::start();
    let file = format!(
        "username,role,email,description,password,rsaKey,chroot\n\
         anna,,,\"Müller, Söhne\nsecond line\",{PASSWORD},,\n\
         bert,Colleague,,,,{},/team/bert\n\
         carl,,carl@example.com,,,,\n",
        own_key()
    );
    let preview = import(&server, "role=partner&dryRun=true", file.as_bytes(), 200);
    let carl = json!({
        "line": 5, "id": null, "username": "carl", "login": "carl", "role": "partner", "chroot": "/partners/carl",
        "awaitsInvitation": true,
    });
    assert_eq!(preview["created"][2], carl);
    assert!(account_named(&server, NAME).is_null());

    let done = import(&server, "role=partner", file.as_bytes(), 200);
    assert_eq!(names(&done["created"]), ["anna", "bert", "carl"]);
    assert!(programs_admit(&server, PASSWORD));
    assert_eq!(
        account_named(&server, NAME)["description"],
        "Müller, Söhne second line"
    );
    assert_eq!(account_named(&server, "bert")["chroot"], "/team/bert");
    assert!(
        server
            .tree()
            .iter()
            .any(|path| path.starts_with("/partners/carl/out"))
    );
    let invitation = format!("POST /ftpaccounts/id/{}/invitation", done["created"][2]["id"]);
    send(&server, &invitation, &json!({"send": false}), 201);

    let again = import(&server, "role=device", format!("{file}dora").as_bytes(), 200);
    assert_eq!(
        [names(&again["created"]), names(&again["skipped"])],
        [vec!["dora"], vec!["anna", "bert", "carl"]]
    );
    assert_eq!(account_named(&server, NAME)["role"], "partner");
}

#[test]
fn a_pattern_in_a_row_gives_each_account_its_own_root() {
    let server = Server::start();
    let file = "username,chroot\na,/in/{name}\nb\u{200b},/in/{name}";
    let created = import(&server, "role=partner", file.as_bytes(), 200)["created"].take();
    assert_eq!([&created[0]["chroot"], &created[1]["chroot"]], ["/in/a", "/in/b"]);
}

#[test]
fn a_role_gives_no_row_the_directory_of_an_earlier_one() {
    let file = b"username,chroot\nanna,/home/bert/scans\nbert,";
    let refusal = import(&Server::start(), "role=colleague", file, 400);
    assert_eq!(refusal["errors"][0]["line"], 3);
}

#[test]
fn a_file_works_as_spreadsheets_save_it() {
    let server = Server::start();
    let table =
        "Our partners;;\r\n;;\r\n\r\nUser Name; E-MAIL ;\r\nMüller;m@example.com;\r\n;;\r\n\r\n\"a;b\";;\r\n";
    let utf16 = |text: String| {
        format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    let tabs = table.replace(';', "\t").replace("a\tb", "a;b");
    let files: [Vec<u8>; 5] = [
        table.into(),
        format!("\u{feff}{table}").into(),
        table
            .chars()
            .map(|letter| u8::try_from(letter).unwrap())
            .collect(),
        utf16(tabs),
        table.replace("\r\n", "\r").into(),
    ];
    for file in files {
        let created = import(&server, "role=partner&dryRun=true", &file, 200)["created"].take();
        assert_eq!(names(&created), ["Müller", "a;b"]);
        assert_eq!([&created[0]["line"], &created[1]["line"]], [5, 8]);
    }
}

#[test]
fn each_fault_names_its_line_and_nothing_is_created() {
    let server = Server::start();
    let too_many: String = (0..=1000).map(|number| format!("\np{number}")).collect();
    let too_many = format!("username{too_many}");
    let rows = "username,email,role\ngood,,\n,a@example.com,\nGood,,\nb,nowhere,\nc,,boss\nd,,,extra\n../e,,";
    let cases: [(&[u8], &[LineAndCause]); 7] = [
        (
            rows.as_bytes(),
            &[
                (3, "empty"),
                (4, "line 2"),
                (5, "Email"),
                (6, "Role"),
                (7, "column 4"),
                (8, "directory"),
            ],
        ),
        (b"", &[(1, "heading username")]),
        (b"name;pass\nanna;1", &[(1, "heading username")]),
        (b"\nusername,pasword\nanna,1", &[(2, "pasword")]),
        (b"username,description\nanna,\"open\nbert,", &[(2, "quote")]),
        (b"PK\x03\x04\0\0", &[(1, "save its sheet as CSV")]),
        (too_many.as_bytes(), &[(1002, "split")]),
    ];
    for (file, expected) in cases {
        let errors = import(&server, "role=partner", file, 400)["errors"].take();
        assert_eq!(errors.as_array().unwrap().len(), expected.len(), "{errors}");
        for (error, (line, cause)) in errors.as_array().unwrap().iter().zip(expected) {
            assert!(
                error["line"] == *line && text(&error["detail"]).contains(cause),
                "{error}"
            );
        }
    }
    import(&server, "", b"username\nanna", 400);
    assert_eq!(send(&server, "GET /ftpaccounts", NONE, 200), json!([]));
}

#[test]
fn an_import_has_the_limits_of_its_caller() {
    let server = Server::start();
    let manager = server.user(
        "file.list file.read file.create file.delete ftpaccount.create",
        "/sales",
    );
    let post = |file: &[u8]| server.request(&manager, "POST", "/ftpaccounts/import?role=partner", &[], file);
    expect(403, post(b"username,role\nanna,\nboss,administrator"));
    assert_eq!(
        expect(200, post(b"username\nanna"))["created"][0]["chroot"],
        "/partners/anna"
    );
    assert_eq!(account_named(&server, NAME)["chroot"], "/sales/partners/anna");
}

#[test]
#[ignore = "slow"]
fn a_preview_refuses_accounts_that_are_too_large_for_one_change() {
    let server = Server::start();
    let patterns = Vec::from_iter((0..30).map(|number| format!("{number:0120}")));
    let names = json!({"allowedNames": patterns, "deniedNames": patterns});
    send(&server, "PATCH /roles/device", &names, 200);
    let rows: String = (0..1000).map(|number| format!("\np{number}")).collect();
    let file = format!("username{rows}");
    let refusal = import(&server, "role=device&dryRun=true", file.as_bytes(), 400);
    assert!(text(&refusal["detail"]).contains("split the file"), "{refusal}");
}
