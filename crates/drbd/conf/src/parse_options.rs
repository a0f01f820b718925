//! Parses the sections that contain options.

use conf::{Diagnostic, Span, Token, TokenKind, nearest};

use super::lenient::is_valid_elsewhere;
use super::model::{Resource, Setting, Word};
use super::options::{self, Kind, ONLY_IN_9, OptionDef, Section};
use super::parse::{Parser, known_text};
use super::{v9, value};

impl Parser<'_> {
    /// Parses an option section such as `net { … }` after its keyword.
    pub(super) fn option_section(
        &mut self,
        resource: &mut Resource,
        section: Section,
        name: &str,
        span: Span,
    ) -> Result<(), Diagnostic> {
        self.check_once(resource, &format!("{name} section"), span);
        self.expect('{')?;
        let settings = self.options_until_brace(section)?;
        resource.sections.section_mut(section).extend(settings);
        Ok(())
    }

    /// Parses the options of a section, including its closing brace.
    pub(super) fn options_until_brace(&mut self, section: Section) -> Result<Vec<Setting>, Diagnostic> {
        let mut settings = Vec::new();
        loop {
            let token = self.keyword()?;
            if token.is('}') {
                return Ok(settings);
            }
            settings.extend(self.setting(section, token)?);
            self.expect(';')?;
        }
    }

    /// Parses DRBD 8.3's `syncer` section, filing each option under its DRBD 8.4 section.
    pub(super) fn syncer_section(&mut self, resource: &mut Resource, span: Span) -> Result<(), Diagnostic> {
        self.check_once(resource, "syncer section", span);
        self.expect('{')?;
        loop {
            let token = self.keyword()?;
            if token.is('}') {
                return Ok(());
            }
            let word = self.sources.slice(token.span);
            let Some(option) = options::find_syncer(word).filter(|_| token.kind == TokenKind::Word) else {
                let known: Vec<_> = options::OPTIONS
                    .iter()
                    .filter(|option| option.syncer_83)
                    .map(|option| option.name_83.unwrap_or(option.name))
                    .collect();
                return Err(self.unknown(token, "option of the syncer section", &known));
            };
            let setting = self.setting_of(option, token.span)?;
            let setting = setting.map(|setting| Setting { in_syncer: true, ..setting });
            resource.sections.section_mut(option.section).extend(setting);
            self.expect(';')?;
        }
    }

    /// Parses the `startup` section, which has host lists as well as options.
    pub(super) fn startup_section(&mut self, resource: &mut Resource, span: Span) -> Result<(), Diagnostic> {
        self.check_once(resource, "startup section", span);
        self.expect('{')?;
        loop {
            let token = self.keyword()?;
            match self.sources.slice(token.span) {
                "}" => return Ok(()),
                "stacked-timeouts" => resource.sections.stacked_timeouts = true,
                "become-primary-on" => {
                    resource.sections.become_primary_on = self.host_names(';')?;
                }
                _ => {
                    let setting = self.setting(Section::Startup, token)?;
                    resource.sections.startup.extend(setting);
                }
            }
            self.expect(';')?;
        }
    }

    /// Parses one or more host names up to, but not including, `delimiter`.
    pub(super) fn host_names(&mut self, delimiter: char) -> Result<Vec<Word>, Diagnostic> {
        let mut names = vec![self.value("the name of a host")?];
        while !self.peek().is(delimiter) {
            names.push(self.value(&format!("the name of a host or `{delimiter}`"))?);
        }
        Ok(names)
    }

    /// Parses the option named by `token`, without its semicolon. Returns `None` if it is obsolete or its
    /// error was only recorded.
    pub(super) fn setting(&mut self, section: Section, token: Token) -> Result<Option<Setting>, Diagnostic> {
        if token.kind != TokenKind::Word {
            return Err(
                self.unexpected(token, &format!("an option of the {} section or `}}`", section.name()))
            );
        }
        let word = &self.sources.slice(token.span).to_owned();
        // DRBD 9 moved `fencing` from the `disk` section to `net`.
        if let (Section::Net, Some(option)) = (section, options::find(Section::Disk, word))
            && option.name == "fencing"
        {
            self.note_version_9(token.span);
            return self.setting_of(option, token.span);
        }
        if let Some(option) = v9::options::find(word).filter(|option| option.definition.section == section) {
            self.note_version_9(token.span);
            let setting = self.setting_of(&option.definition, token.span)?;
            return Ok(setting.and_then(|setting| self.if_supported(setting)));
        }
        if let Some(option) = options::find_negated(section, word) {
            return Ok(Some(Setting { option, value: "no".into(), span: token.span, in_syncer: false }));
        }
        if let Some(option) = v9::options::find_negated(section, word) {
            self.note_version_9(token.span);
            return Ok(self.if_supported(Setting {
                option,
                value: "no".into(),
                span: token.span,
                in_syncer: false,
            }));
        }
        match options::find(section, word) {
            Some(option) => self.setting_of(option, token.span),
            None if self.tolerance.is_some() => {
                self.findings.push(unknown_option(section, word, token.span));
                self.raw_until(';');
                Ok(None)
            }
            None => Err(unknown_option(section, word, token.span)),
        }
    }

    /// Reports a setting that needs a feature of DRBD 9, and returns any other.
    fn if_supported(&mut self, setting: Setting) -> Option<Setting> {
        let missing =
            v9::options::find(setting.option.name).and_then(|option| option.missing_for(&setting.value));
        let Some(missing) = missing else { return Some(setting) };
        if !self.tolerates(setting.span) {
            let message = format!("`{} {}` is not supported", setting.option.name, setting.value);
            self.findings.push(Diagnostic::error(message, setting.span, "").help(missing));
        }
        None
    }

    fn setting_of(&mut self, option: &'static OptionDef, name: Span) -> Result<Option<Setting>, Diagnostic> {
        let is_flag = matches!(option.kind, Kind::Flag { .. });
        if self.peek().is(';') {
            if is_flag {
                return Ok(Some(Setting { option, value: "yes".into(), span: name, in_syncer: false }));
            }
            let message = format!("`{}` needs a value", option.name);
            return Err(Diagnostic::error(message, name, "").help(example(option)));
        }
        let word = self.value("a value")?;
        if option.kind == Kind::Obsolete {
            return Ok(None);
        }
        match value::check(option, &word.text) {
            Ok(value) => Ok(Some(Setting { option, value, span: name.to(word.span), in_syncer: false })),
            Err(_) if is_valid_elsewhere(option, &word.text) && self.tolerates(name.to(word.span)) => {
                Ok(None)
            }
            Err(bad) => {
                let help = match nearest(&word.text, bad.choices.iter().copied()) {
                    Some(near) => format!("did you mean `{near}`? {}", bad.help),
                    None => bad.help,
                };
                self.findings.push(Diagnostic::error(bad.message, word.span, "").help(help));
                Ok(None)
            }
        }
    }
}

fn example(option: &OptionDef) -> String {
    match option.kind {
        Kind::Number { default, .. } => format!("for example `{} {default};`", option.name),
        Kind::Choice(choices) => {
            let names: Vec<_> = choices.iter().map(|&(name, _)| name).collect();
            format!("`{}` is one of {}", option.name, known_text(&names))
        }
        Kind::Protocol => "for example `protocol C;`".into(),
        Kind::Device => format!("for example `{} r0/0;`", option.name),
        Kind::Flag { .. } | Kind::Text { .. } | Kind::Obsolete => {
            format!("for example `{} \"…\";`", option.name)
        }
    }
}

fn unknown_option(section: Section, word: &str, span: Span) -> Diagnostic {
    let error = |label: &str| {
        Diagnostic::error(format!("unknown option `{word}` in the {} section", section.name()), span, label)
    };
    if let Some(elsewhere) =
        options::find_anywhere(word).or_else(|| Some(&v9::options::find(word)?.definition))
    {
        let right = elsewhere.section.name();
        return error("").help(format!("`{}` is an option of the {right} section", elsewhere.name));
    }
    if let Some(near) = nearest(word, options::names(section)) {
        return error("").help(format!("did you mean `{near}`?"));
    }
    if ONLY_IN_9.contains(&word) {
        return error("").help("this option of DRBD 9 is not implemented: remove it");
    }
    let known: Vec<_> = options::names(section).collect();
    error("").help(format!("the {} section has {}", section.name(), known_text(&known)))
}
