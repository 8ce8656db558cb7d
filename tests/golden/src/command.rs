//! One line of a script: a name, then words and `name=value` pairs separated by spaces.
use std::str::FromStr;

/// A command whose arguments the runner takes one by one. The methods panic on a missing or
/// malformed argument, and any panic during a command reports its file and line.
pub struct Command {
    pub name: String,
    arguments: Vec<String>,
    place: String,
}

impl Command {
    pub(crate) fn parse(line: &str, place: String) -> Self {
        let mut words = line.split_whitespace().map(str::to_owned);
        Self { name: words.next().unwrap_or_default(), arguments: words.collect(), place }
    }

    /// Takes the first word.
    pub fn word<T: FromStr>(&mut self) -> T {
        parse(&self.take(|argument| !argument.contains('=')).expect("an argument is missing"))
    }

    /// Takes all remaining words. Take the flags first.
    pub fn words<T: FromStr>(&mut self) -> Vec<T> {
        let words = self.arguments.extract_if(.., |argument| !argument.contains('='));
        words.map(|word| parse(&word)).collect()
    }

    /// Takes the word `name`, and returns whether it was given.
    pub fn flag(&mut self, name: &str) -> bool {
        self.take(|argument| argument == name).is_some()
    }

    /// Takes the value of `name=value`, if given.
    pub fn option<T: FromStr>(&mut self, name: &str) -> Option<T> {
        let pair = self.take(|it| it.split_once('=').is_some_and(|(key, _)| key == name))?;
        Some(parse(&pair[name.len() + 1..]))
    }

    /// Takes the value of `name=value`.
    pub fn value<T: FromStr>(&mut self, name: &str) -> T {
        self.option(name).unwrap_or_else(|| panic!("`{name}=` is missing"))
    }

    /// Takes the values of `name=one,two`, if given.
    pub fn list<T: FromStr>(&mut self, name: &str) -> Vec<T> {
        let list: Option<String> = self.option(name);
        list.iter().flat_map(|list| list.split(',')).map(parse).collect()
    }

    /// Takes all remaining `name=value` pairs.
    pub fn pairs(&mut self) -> Vec<(String, String)> {
        let pairs = self.arguments.extract_if(.., |argument| argument.contains('='));
        let split = |pair: String| pair.split_once('=').map(|(a, b)| (a.to_owned(), b.to_owned()));
        pairs.filter_map(split).collect()
    }

    pub(crate) fn finish(self) {
        assert!(self.arguments.is_empty(), "unexpected arguments: {:?}", self.arguments);
    }

    fn take(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
        let at = self.arguments.iter().position(|argument| is_wanted(argument))?;
        Some(self.arguments.remove(at))
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("in the command at {}", self.place);
        }
    }
}

fn parse<T: FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("`{text}` is not a {}", std::any::type_name::<T>()))
}
