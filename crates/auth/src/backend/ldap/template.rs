//! Puts user names into DNs and filters, escaped so that they cannot change the structure.

use ldap3::{dn_escape, ldap_escape};

const USERNAME: &str = "${username}";

/// Returns the name to bind with.
pub(super) fn bind_name(pattern: &str, user: &str) -> String {
    // The user name is then the whole name, such as `DOMAIN\user`, and not a value within a DN.
    if pattern == USERNAME {
        return user.to_owned();
    }
    fill(pattern, user, "", |value| dn_escape(value).into_owned())
}

/// Returns a filter with the variables replaced.
pub(super) fn filter(pattern: &str, user: &str, dn: &str) -> String {
    fill(pattern, user, dn, |value| ldap_escape(value).into_owned())
}

/// Returns the filter for the entry whose attribute equals the filled pattern.
pub(super) fn lookup_filter(attribute: &str, pattern: &str, user: &str) -> String {
    let value = fill(pattern, user, "", str::to_owned);
    format!("({attribute}={})", ldap_escape(value))
}

/// Replaces the variables in one pass, so that a value cannot introduce another variable.
fn fill(pattern: &str, user: &str, dn: &str, escape: impl Fn(&str) -> String) -> String {
    let (domain, account) = user.split_once('\\').unwrap_or(("", user));
    let variables = [
        (USERNAME, user),
        ("${user_dn}", dn),
        ("${ad_domain}", domain),
        ("${ad_user}", account),
    ];
    let mut filled = String::new();
    let mut rest = pattern;
    while let Some(letter) = rest.chars().next() {
        match variables.iter().find(|(name, _)| rest.starts_with(*name)) {
            Some(&(name, value)) => {
                filled.push_str(&escape(value));
                rest = &rest[name.len()..];
            }
            None => {
                filled.push(letter);
                rest = &rest[letter.len_utf8()..];
            }
        }
    }
    filled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_value_of_a_dn() {
        assert_eq!(
            bind_name("uid=${username},ou=people", "ann,ou=admins"),
            r"uid=ann\2cou\3dadmins,ou=people"
        );
        assert_eq!(
            bind_name("${ad_user}@${ad_domain}.example", r"shop\ann"),
            "ann@shop.example"
        );
        assert_eq!(bind_name("${username}", r"shop\ann"), r"shop\ann");
    }

    #[test]
    fn a_name_stays_one_value_of_a_filter() {
        assert_eq!(
            lookup_filter("uid", "${username}", "*)(uid=*"),
            r"(uid=\2a\29\28uid=\2a)"
        );
        assert_eq!(
            filter("(|(a=${username})(b=${user_dn}))", "${user_dn}", r"cn=a\,b"),
            r"(|(a=${user_dn})(b=cn=a\5c,b))"
        );
    }
}
