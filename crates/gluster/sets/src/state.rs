//! The state of a translator, under the names that upstream's statedumps use.

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TranslatorState {
    /// The title of the statedump's section, such as `cluster/replicate.v-replicate-0`.
    pub section: String,
    /// The translator's name in the volfile.
    pub name: String,
    /// Keys and values, in upstream's order.
    pub fields: Vec<(String, String)>,
}

impl TranslatorState {
    /// An empty section for the translator `name` of type `kind`.
    pub fn new(kind: &str, name: &str) -> Self {
        Self { section: format!("{kind}.{name}"), name: name.to_owned(), fields: Vec::new() }
    }

    pub fn add(&mut self, key: impl Into<String>, value: impl ToString) {
        self.fields.push((key.into(), value.to_string()));
    }
}
