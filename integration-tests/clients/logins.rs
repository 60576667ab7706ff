//! Logins against real servers. These tests are ignored by default: the step `logins` installs the
//! servers and runs them.

mod haproxy;
mod ldap;
