//! Tests the reading of sheets and the writing of password lists.

use super::layout::ColumnOptions;
use super::password_list::{Credential, generate_password, render};
use super::sheet::parse;

/// The users of a file, as `NAME=PASSWORD`.
fn users(file: impl AsRef<[u8]>, hints: &ColumnOptions<'_>) -> Result<Vec<String>, String> {
    let users = parse(file.as_ref(), hints)?.users.into_iter();
    Ok(users.map(|user| format!("{}={}", user.name, user.password.unwrap_or_default())).collect())
}

#[test]
fn every_way_of_saving_gives_the_same_users() {
    let plain = "user,password\nkühl,\"€,\"\";\"\n007,\n";
    let mut files = [
        plain,
        "\u{FEFF}sep=;\r\nUser Name ;Passwort;\r\nkühl;\"€,\"\";\";\r\n;;\r\n007;;",
        "Users\t\t\r\rRoom\tMQTT password (optional)\tDevice\r\"a\rb\"\t€,\";\tkühl\rdevice\t\t=\"007\"\r",
        "```\nname, login, pw\nAnn, kühl , \"€,\"\";\" \n  \nname, login, pw\nBob, 007\n```\n",
    ]
    .map(Vec::from)
    .to_vec();
    files.push(format!("\u{FEFF}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect());
    files.push(plain.encode_utf16().flat_map(u16::to_be_bytes).collect());
    files.push(b"user|password\nk\xFChl|\x80,\";\n007|\n".to_vec());
    for (index, file) in files.iter().enumerate() {
        assert_eq!(users(file, &ColumnOptions::default()).expect("valid"), ["kühl=€,\";", "007="], "{index}");
        assert_eq!(parse(file, &ColumnOptions::default()).expect("valid").is_encoding_guessed, index == 6);
    }
}

#[test]
fn options_describe_other_layouts() {
    let headless = ColumnOptions { has_no_header: true, ..ColumnOptions::default() };
    assert_eq!(users("a;x,y\nb", &headless).expect("valid"), ["a=x,y", "b="]);
    let named =
        ColumnOptions { user_column: Some("gerät"), password_column: Some("Key"), has_no_header: false };
    assert_eq!(users("user,Key,Gerät\nAnn,x,a", &named).expect("valid"), ["a=x"]);
    assert!(users("Gerät\na", &named).expect_err("no such column").contains("--password-column"));
}

#[test]
fn doubtful_files_are_rejected_without_quoting_passwords() {
    for (file, expected) in [
        ("", "is empty"),
        ("user\n", "no users"),
        ("PK\x03\x04", "workbook"),
        ("u\0s\0e\0r\0\n\0a,hunter2\n", "its last line is not"),
        ("a,hunter2\nb,device\nc,d", "--no-header"),
        ("name,device\na,b", "--user-column"),
        ("user,Initial password\na,hunter2", "--password-column"),
        ("user,password\na,hunter2,x", "line 2: the row has 3 cells"),
        ("user,password,room\na,hunter2,x,", "line 2: the row has 4 cells"),
        ("user,password\na;hunter2", "line 2: the row has another separator"),
        ("user,note\na,\"open\nb,\nc,\"x\"", "line 2: a quotation mark"),
        ("user,note\na,\"x\ny\"\na\n,z", "line 4: \"a\" is also on line 2; line 5: the user name is empty"),
        ("user\na:hunter2", "line 2: a user name cannot"),
        ("user;pw\n8,6E+14;hunter2", "the user name is a rounded number"),
        ("user,pw\na,#NAME?", "formula error"),
        ("user,pw\na,hunter2\u{A0}x", "the password contains the invisible character U+00A0"),
        (&format!("user\n{}", "a\n".repeat(10_001)), "split it"),
    ] {
        let error = users(file, &ColumnOptions::default()).expect_err(expected);
        assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
    }
}

#[test]
fn the_list_stays_text_and_can_be_imported_again() {
    let list = |value: &str| {
        render(&[Credential { name: value.into(), password: value.into(), is_generated: false }])
    };
    for value in ["=1+1", "+1", "-1", "@a", "007", "1e5", "3-4", "SEPT2", "true", "'ä", "=\"a\""] {
        assert!(
            list(value).replace('"', "").contains(&format!("\n'{0},'{0},", value.replace('"', ""))),
            "{value}"
        );
        assert_eq!(
            users(list(value), &ColumnOptions::default()).expect("valid"),
            [format!("{value}={value}")]
        );
    }
    assert_eq!(users("user,pw\na,'b", &ColumnOptions::default()).expect("valid"), ["a='b"]);
    assert!((0..100).all(|_| !list(&generate_password().expect("random")).contains('\'')));
}

#[test]
fn a_further_header_never_becomes_a_user() {
    let with_row =
        |row: &str| users(format!("user,password,room\na,x1,1\n{row}\nb,x2,2"), &ColumnOptions::default());
    for repeated in
        ["User,PASSWORD,Room", "\u{FEFF}user,password,room", "MQTT user*,password (required),room:"]
    {
        assert_eq!(with_row(repeated).expect(repeated), ["a=x1", "b=x2"]);
    }
    for header in [
        "user,password,floor",
        "user,password",
        "Passwort,Benutzer",
        "Standort,Kennwort,Gerät",
        "Nom d'utilisateur,Mot de passe",
        "Логин,Пароль",
        "user,Zugangscode",
        "Messstelle,password",
        "room,floor,user",
        "Benutzername",
    ] {
        let error = with_row(header).expect_err(header);
        assert!(error.starts_with("line 3: the row looks like a header"), "{header}: {error}");
    }
    for row in ["user,tk4wq", "freezer-1,password", "freezer,abcdef,device", "sensor,"] {
        assert_eq!(with_row(row).expect(row).len(), 3);
    }
    let headless = ColumnOptions { has_no_header: true, ..ColumnOptions::default() };
    assert!(users("user,password\na,x1", &headless).expect_err("a header").starts_with("line 1"));
    let named =
        ColumnOptions { user_column: Some("Probe"), password_column: Some("Code"), has_no_header: false };
    assert!(users("Probe,Code\na,x1\nCode,Probe", &named).expect_err("a header").starts_with("line 3"));
}

#[test]
fn formula_errors_of_any_language_are_rejected() {
    let errors = "#N/A #NUM! #NULL! #SPILL! #GETTING_DATA #ERROR! #NV #BEZUG! #ÜBERLAUF! #NOM? #VALEUR! #N/D \
                  #¿NOMBRE? #¡DIV/0! #RIF! #N/B #DELING.DOOR.0! #SAKNAS! #I/T #JAKO/0! #N/D! #HIÁNYZIK #YOK \
                  #NENÍ_K_DISPOZICI #Н/Д #ДЕЛ/0! #Δ/Υ #スピル! ##### Err:509 Fehler:502 Ошибка:504 错误:502";
    let with_password =
        |password: &str| users(format!("user,password\na,{password}"), &ColumnOptions::default());
    for error in errors.split(' ').chain(["Err :508", "\" #NV \""]) {
        assert!(
            with_password(error).expect_err(error).starts_with("line 2: the password is a rounded"),
            "{error}"
        );
    }
    assert!(users("user\n#NV", &ColumnOptions::default()).is_err());
    for password in ["#Freezer!", "#A1B2C3!", "#QWERTZUI", "#", "lab:2024", "x9:509"] {
        assert_eq!(with_password(password).expect(password), [format!("a={password}")]);
    }
}
