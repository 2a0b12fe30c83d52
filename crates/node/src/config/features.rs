//! Which settings belong to a feature of this crate.

use super::{Invalid, KEYS, Settings};

struct Feature {
    name: &'static str,
    is_built: bool,
    /// How the names of its keys start.
    keys: &'static [&'static str],
}

const FEATURES: [Feature; 3] = [
    Feature {
        name: "protocols",
        is_built: cfg!(feature = "protocols"),
        keys: &["protocols.", "tls.", "http.", "mqtt."],
    },
    Feature { name: "leaves", is_built: cfg!(feature = "leaves"), keys: &["uplink."] },
    Feature { name: "otlp", is_built: cfg!(feature = "otlp"), keys: &["trace.otlp"] },
];

impl Settings {
    /// The keys of a missing feature must have their defaults, because nothing would act on another value.
    pub(super) fn validate_features(&self) -> Result<(), Invalid> {
        let defaults = Self::default();
        for feature in FEATURES.iter().filter(|feature| !feature.is_built) {
            let mut keys = KEYS.iter().filter(|key| feature.keys.iter().any(|start| key.name.starts_with(start)));
            if let Some(key) = keys.find(|key| (key.get)(self) != (key.get)(&defaults)) {
                let problem = format!("this program was built without the feature {} of sinew-node", feature.name);
                return Err(Invalid { key: key.name, problem });
            }
        }
        Ok(())
    }
}
