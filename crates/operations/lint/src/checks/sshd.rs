//! Checks sshd's login settings, because a storage server has a copy of all the data.

use crate::model::sshd::Sshd;
use crate::{Code, Report};

pub fn check(sshd: &Sshd, report: &mut Report) {
    let enabled = |keyword| sshd.get(keyword).filter(|value| value.is_on());
    let needs_key =
        sshd.get("AuthenticationMethods").is_some_and(|methods| methods.text.contains("publickey"));
    if !needs_key && sshd.get("PasswordAuthentication").is_none_or(|value| value.is_on()) {
        if let Some(root) = enabled("PermitRootLogin") {
            report.add(
                Code::SshdRootPassword,
                &root.at,
                "root can log in with a password, which can be guessed",
            );
        } else if let Some(passwords) = enabled("PasswordAuthentication") {
            report.add(
                Code::SshdPasswords,
                &passwords.at,
                "users can log in with passwords, which can be guessed",
            );
        }
        if let Some(empty) = enabled("PermitEmptyPasswords") {
            report.add(
                Code::SshdEmptyPasswords,
                &empty.at,
                "anybody can log in to an account that has no password",
            );
        }
    }
    if let Some(gssapi) = enabled("GSSAPIAuthentication") {
        report.add(
            Code::SshdGssapi,
            &gssapi.at,
            "GSSAPIAuthentication delays logins where DNS or Kerberos does not answer",
        );
    }
}
