//! The last steps for the logins of either server, which point out who could connect before and no longer can.

use sinew_access::{MAX_LINES, Name, Rules};

use crate::logins::{Logins, Role, name};
use crate::place::{Error, Place};
use crate::plan::Plan;

impl Logins {
    /// Adds the role `anonymous` or `local`.
    pub(crate) fn admit_without_login(&mut self, role: &str, rules: Rules, plain: bool, at: &Place, plan: &mut Plan) {
        if rules.allows_any() {
            self.roles.push(Role { at: at.clone(), name: name(role), rules, plain });
        } else {
            plan.differs(at, "clients without a login may do nothing, so they are refused when they connect");
        }
    }

    /// Makes these the logins of the plan.
    pub(crate) fn finish(self, plan: &mut Plan) -> Result<(), Error> {
        if self.users.len() > MAX_LINES {
            return Err(self.at.error(format_args!("an access list holds at most {MAX_LINES} users")));
        }
        let may_act = |role: &Name| self.roles.iter().any(|known| known.name == *role && known.rules.allows_any());
        for (login, user) in &self.users {
            if !user.rules.allows_any() && !user.role.as_ref().is_some_and(may_act) {
                plan.differs(
                    &user.at,
                    format_args!("the user {login:?} may do nothing, so it is refused when it connects"),
                );
            }
        }
        if self.users.is_empty()
            && !self.roles.iter().any(|role| matches!(role.name.as_str(), "anonymous" | "local" | Self::CERTIFICATES))
        {
            plan.differs(&self.at, "no client can log in yet: add them with sinew grant");
        }
        plan.logins = Some(self);
        Ok(())
    }
}
