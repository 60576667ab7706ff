//! LDAP logins against OpenLDAP.
