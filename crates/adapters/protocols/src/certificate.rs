//! Reads the names and the expiry of a TLS certificate.

use std::fmt::Write;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use sinew_access::{Access, Login, Refusal, Timestamp};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The names in a verified certificate that can be its login, the preferred one first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Names {
    names: Box<[String]>,
    until: Option<Timestamp>,
}

impl Names {
    /// An HTTP connection or a ticket can log in long after the handshake, so this checks the date again.
    pub(crate) fn login(&self, access: &Access) -> Login<'_> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        match self.until {
            Some(until) if until.unix() < now => Login::Rejected(Refusal::CertificateExpired(until)),
            _ => access.tls_login(&self.names),
        }
    }
}

/// The attributes of a subject, as OpenSSL abbreviates them.
const ATTRIBUTES: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.13", "description"),
    ("2.5.4.15", "businessCategory"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.18", "postOfficeBox"),
    ("2.5.4.20", "telephoneNumber"),
    ("2.5.4.41", "name"),
    ("2.5.4.42", "GN"),
    ("2.5.4.43", "initials"),
    ("2.5.4.44", "generationQualifier"),
    ("2.5.4.46", "dnQualifier"),
    ("2.5.4.65", "pseudonym"),
    ("2.5.4.72", "role"),
    ("2.5.4.97", "organizationIdentifier"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("1.2.840.113549.1.9.2", "unstructuredName"),
    ("1.2.840.113549.1.9.8", "unstructuredAddress"),
    ("1.3.6.1.4.1.311.60.2.1.1", "jurisdictionL"),
    ("1.3.6.1.4.1.311.60.2.1.2", "jurisdictionST"),
    ("1.3.6.1.4.1.311.60.2.1.3", "jurisdictionC"),
];

/// A part of a certificate that names its holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateField {
    /// The first common name of the subject.
    CommonName,
    /// The whole subject, as in RFC 4514: `CN=hall,O=Plant`.
    Subject,
    /// The e-mail addresses among the alternative names.
    Email,
    /// The host names among them.
    Dns,
    /// The URIs among them.
    Uri,
}

impl CertificateField {
    /// Reads a value of the setting `tls.login`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        match text {
            "common_name" => Ok(Self::CommonName),
            "subject" => Ok(Self::Subject),
            "email" => Ok(Self::Email),
            "dns" => Ok(Self::Dns),
            "uri" => Ok(Self::Uri),
            _ => Err("the fields of a certificate are common_name, subject, email, dns and uri"),
        }
    }

    fn read(self, certificate: &X509Certificate<'_>) -> Option<Vec<String>> {
        let alternative = |name: &GeneralName<'_>| match (self, name) {
            (Self::Email, GeneralName::RFC822Name(text))
            | (Self::Dns, GeneralName::DNSName(text))
            | (Self::Uri, GeneralName::URI(text)) => Some((*text).to_owned()),
            _ => None,
        };

        Some(match self {
            Self::CommonName => vec![certificate.subject().iter_common_name().next()?.as_str().ok()?.to_owned()],
            Self::Subject => vec![distinguished(certificate.subject())?],
            Self::Email | Self::Dns | Self::Uri => {
                let extension = certificate.subject_alternative_name().ok()??;
                extension.value.general_names.iter().filter_map(alternative).collect()
            }
        })
    }
}

/// An unreadable certificate has no names, and so is no login.
pub(crate) fn names(der: &[u8], fields: &[CertificateField]) -> Names {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(der) else { return Names::default() };
    let names = fields.iter().filter_map(|field| field.read(&certificate)).flatten().collect();
    let until = certificate.validity().not_after.timestamp().try_into().unwrap_or(0);
    Names { names, until: Some(Timestamp::from_unix(until)) }
}

pub(crate) fn valid_until(der: &[u8]) -> Option<Timestamp> {
    names(der, &[]).until
}

/// The library's own text escapes nothing, so a common name with a comma could pass for another subject.
fn distinguished(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter() {
        let mut attributes = part.iter().map(attribute).collect::<Option<Vec<_>>>()?;
        attributes.reverse();
        parts.push(attributes.join("+"));
    }

    parts.reverse();
    Some(parts.join(","))
}

/// Exactly OpenSSL's text, or none. In any other spelling a certificate would miss its line, and so the line's denies.
fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let id = attribute.attr_type().to_id_string();
    let known = ATTRIBUTES.iter().find(|(known, _)| *known == id);
    let Some(((_, name), value)) = known.zip(attribute.as_str().ok()) else {
        tracing::info!(attribute = id, "a certificate's subject is no login: unknown attribute or type of string");
        return None;
    };

    let mut text = format!("{name}=");
    for (at, c) in value.bytes().map(char::from).enumerate() {
        if !matches!(c, ' '..='~') {
            let _ = write!(text, "\\{:02X}", u32::from(c));
            continue;
        }

        let is_at_an_end = (at == 0 && matches!(c, ' ' | '#')) || (at + 1 == value.len() && c == ' ');
        if is_at_an_end || ",+\"\\<>;".contains(c) {
            text.push('\\');
        }
        text.push(c);
    }
    Some(text)
}
