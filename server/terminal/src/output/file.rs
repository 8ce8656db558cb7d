//! Writes the lines of an export in the format that the file's name asks for.
use super::output_error;
use crate::cli::OutputFormat;
use crate::error::CliError;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::Path;
use troupe_files::export::{Columns, FileType};

/// Returns the format for the file at `path`, or for stdout. The name decides unless `-o` does.
pub fn file_type(path: Option<&Path>, format: OutputFormat) -> Result<FileType, CliError> {
    let name = path.and_then(Path::file_name).unwrap_or_default().to_string_lossy();
    let kind = match format {
        OutputFormat::Table => FileType::of(&name),
        OutputFormat::Json | OutputFormat::Ndjson => Ok(FileType::json_lines(&name)),
        OutputFormat::Csv => FileType::csv(&name),
    };
    kind.map_err(|error| CliError::Usage(error.to_string()))
}

enum Sink {
    Plain(Box<dyn Write>),
    Gzip(Box<GzEncoder<Box<dyn Write>>>),
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(output) => output.write(bytes),
            Self::Gzip(output) => output.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(output) => output.flush(),
            Self::Gzip(output) => output.flush(),
        }
    }
}

/// Takes the JSON lines of an export.
pub struct ExportFile {
    sink: BufWriter<Sink>,
    /// A table's header needs the fields of all documents, so its lines wait in a temporary file.
    table: Option<(Columns, BufWriter<File>)>,
}

impl ExportFile {
    /// Writes to `output`, which is the file at `path` or stdout.
    pub fn new(
        output: Box<dyn Write>,
        path: Option<&Path>,
        kind: FileType,
    ) -> Result<Self, CliError> {
        let table = |delimiter: u8| -> io::Result<_> {
            // The system's temporary directory is often in memory.
            let beside = path.and_then(|it| std::path::absolute(it).ok());
            let beside = beside.and_then(|it| tempfile::tempfile_in(it.parent()?).ok());
            let file = beside.map_or_else(tempfile::tempfile, Ok)?;
            Ok((Columns::new(delimiter), BufWriter::new(file)))
        };
        let table = kind.delimiter.map(table).transpose();
        let table =
            table.map_err(|source| CliError::io("cannot create a temporary file", source))?;
        let sink = if kind.is_gzip {
            Sink::Gzip(Box::new(GzEncoder::new(output, Compression::default())))
        } else {
            Sink::Plain(output)
        };
        Ok(Self { sink: BufWriter::new(sink), table })
    }

    /// Ends the file. A table has no closing line to mark it as incomplete, so it then stays empty.
    pub fn finish(mut self, is_complete: bool) -> Result<(), CliError> {
        match self.table {
            Some((columns, lines)) if is_complete => {
                write_table(columns, lines, &mut self.sink).map_err(output_error)?;
            }
            Some(_) => eprintln!("note: the table was not written, because it would be incomplete"),
            None => {}
        }
        let ended = match self.sink.into_inner().map_err(io::IntoInnerError::into_error) {
            Ok(Sink::Plain(output)) => Ok(output),
            Ok(Sink::Gzip(encoder)) => encoder.finish(),
            Err(error) => Err(error),
        };
        ended.and_then(|mut output| output.flush()).map_err(output_error)
    }
}

fn write_table(
    mut columns: Columns,
    lines: BufWriter<File>,
    to: &mut impl Write,
) -> io::Result<()> {
    let mut file = lines.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    for line in BufReader::new(&file).split(b'\n') {
        columns.add(&line?).map_err(io::Error::other)?;
    }
    write!(to, "{}{}", columns.byte_order_mark(), columns.header())?;
    file.rewind()?;
    for line in BufReader::new(&file).split(b'\n') {
        to.write_all(columns.row(&line?).map_err(io::Error::other)?.as_bytes())?;
    }
    Ok(())
}

impl Write for ExportFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.table {
            Some((_, lines)) => lines.write(bytes),
            None => self.sink.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.table {
            Some((_, lines)) => lines.flush(),
            None => self.sink.flush(),
        }
    }
}
