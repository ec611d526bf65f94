//! The words that head the columns of names and passwords, and the recognition of a further header among
//! the rows of data. As a user, such a row would be a login that anybody can guess.

use super::csv::CsvRow;

/// Normalized headings of the user name. The second group counts only in the absence of the first.
pub(super) const USER_HEADINGS: [&str; 2] =
    ["user users username userid login benutzer benutzername", "name device devicename deviceid"];
pub(super) const PASSWORD_HEADINGS: &str = "password passwords passwd pass pwd pw passwort kennwort";

/// Headings that never select a column, but reveal a header.
const OTHER_USER_HEADINGS: &str = "id account client clientid host hostname sensor loginname nutzer \
    nutzername anmeldename gerät gerätename utilisateur nomdutilisateur identifiant nom appareil usuario \
    nombredeusuario nombre dispositivo usuário utilizador nome utente nomeutente gebruiker gebruikersnaam \
    naam användare användarnamn bruger brugernavn bruker brukernavn käyttäjä käyttäjätunnus użytkownik \
    nazwaużytkownika uživatel felhasználó felhasználónév kullanıcı kullanıcıadı пользователь \
    имяпользователя логин користувач 用户 用户名 ユーザー ユーザー名 사용자";
const OTHER_PASSWORD_HEADINGS: &str = "passphrase passcode secret key token pin passwörter schlüssel \
    motdepasse mdp contraseña clave senha palavrapasse wachtwoord lösenord adgangskode passord salasana \
    hasło heslo jelszó şifre parola пароль 密码 パスワード 비밀번호";

/// Whether `cell` is among the space-separated `headings`. For example, "MQTT user_name* (required)" is
/// "username".
pub(super) fn is_among(cell: &str, headings: &str) -> bool {
    let name = normalized(cell);
    headings.split(' ').any(|known| known == name)
}

fn normalized(cell: &str) -> String {
    let heading = cell.trim().to_lowercase();
    let name = heading
        .split_once('(')
        .filter(|(_, remark)| remark.ends_with(')'))
        .map_or(&*heading, |(name, _)| name);
    let name = name.replace([' ', '\u{A0}', '\u{FEFF}', '\n', '_', '-', '*', '#', ':', '"', '\'', '’'], "");
    name.trim_start_matches("mqtt").to_owned()
}

/// Whether `row` repeats `header`, apart from letter case and punctuation.
pub(super) fn repeats(row: &CsvRow, header: &CsvRow) -> bool {
    (0..header.width()).all(|column| normalized(row.text(column)) == normalized(header.text(column)))
}

/// Whether `row` is probably the header of a table, in any order of columns. `name` and `password` are
/// its cells in the columns that the file's first `header` has for them.
pub(super) fn is_header(row: &CsvRow, name: &str, password: &str, header: Option<&CsvRow>) -> bool {
    let heads_users = |cell: &str| {
        USER_HEADINGS.into_iter().chain([OTHER_USER_HEADINGS]).any(|known| is_among(cell, known))
    };
    let heads_passwords =
        |cell: &str| is_among(cell, PASSWORD_HEADINGS) || is_among(cell, OTHER_PASSWORD_HEADINGS);
    let is_heading = |cell: &str| {
        let name = normalized(cell);
        let mut own = header.iter().flat_map(|header| &header.cells);
        heads_users(cell)
            || heads_passwords(cell)
            || !name.is_empty() && own.any(|it| normalized(&it.text) == name)
    };
    let cells = || row.cells.iter().map(|cell| cell.text.as_str());
    if cells().any(heads_users) && cells().any(heads_passwords) {
        return true;
    }
    if password.is_empty() {
        return is_among(name, USER_HEADINGS[0]);
    }
    // One heading is enough beside an unknown word. A digit shows that the other cell is a value.
    let is_word = |cell: &str| !cell.contains(|one: char| one.is_ascii_digit());
    is_heading(name) && is_word(password) || is_heading(password) && is_word(name)
}
