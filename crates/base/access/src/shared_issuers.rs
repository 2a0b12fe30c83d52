//! Some issuers sign for all customers of a service, and each customer chooses the audience.

use crate::error::{Error, invalid};
use crate::issuer::Issuer;
use crate::list::List;

/// Each with the claims that tell its customers apart, besides `sub`. Anybody can have a branch called `main`.
const SHARED: &[(&str, &[&str])] = &[
    (
        "token.actions.githubusercontent.com",
        &["repository_owner", "repository_owner_id", "repository", "repository_id", "enterprise", "workflow_ref"],
    ),
    ("gitlab.com", &["namespace_path", "namespace_id", "project_path", "project_id", "groups_direct", "email"]),
    ("accounts.google.com", &["hd", "email", "azp", "google.compute_engine.project_id"]),
    ("app.terraform.io", &["terraform_organization_name", "terraform_organization_id", "terraform_workspace_id"]),
    ("agent.buildkite.com", &["organization_slug", "organization_id", "pipeline_id"]),
];

impl Issuer {
    /// If the line admits the other customers of a well-known shared issuer, the claims that would keep them out.
    pub fn lacks_condition(&self) -> Option<&'static [&'static str]> {
        let host = self.provider.as_ref()?.issuer.trim_start_matches("https://").trim_end_matches('/');
        let (_, owners) = SHARED.iter().find(|(shared, _)| *shared == host)?;
        let names_owner = |path: &str| path == "sub" || owners.contains(&path);

        let is_required = self.claims.require.keys().any(|path| names_owner(path));
        let decides_roles = self.role.is_none() && self.claims.role_by.iter().all(|choice| names_owner(&choice.path));
        (!is_required && !decides_roles).then_some(*owners)
    }
}

impl List {
    /// Fails if a new or changed line [lacks a condition](Issuer::lacks_condition). An old one must not block other edits.
    pub fn check_new_issuers(&self, base: &Self) -> Result<(), Error> {
        for (number, name, issuer) in self.issuers() {
            if let Some(claims @ [usual, ..]) = issuer.lacks_condition()
                && !base.issuers().any(|(_, _, old)| old == issuer)
            {
                let problem = invalid!(
                    "issuers.{name} would admit every customer of this issuer, since each can choose the audience: add \
                     require = {{ {usual} = \"YOURS\" }}, with one of the claims {} or sub",
                    claims.join(", ")
                );
                return Err(problem.at(number));
            }
        }

        Ok(())
    }
}
