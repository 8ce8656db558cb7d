//! The bytes of responses. TiDB takes an empty one for the end of all responses.
use super::*;

#[test]
fn the_checksum_of_no_rows_has_its_zeros() {
    assert_eq!(run(105, Bytes::new(), Vec::new()).unwrap(), [0x08, 0, 0x10, 0, 0x18, 0]);
}

#[test]
fn a_scan_of_no_rows_has_a_response() {
    let request = encoded(dag(code::BIGINT, []));
    // The number of warnings, and unless it is a stream, the encoding.
    for (is_stream, expected) in [(false, &[0x30, 0, 0x48, 0][..]), (true, &[0x30, 0])] {
        let mut task = Task::new(DAG, request.clone(), Environment { is_stream, ..ENVIRONMENT });
        assert_eq!(task.as_mut().unwrap().respond(Duration::ZERO).unwrap(), expected);
    }
}

/// TiDB also follows the pointers to these histograms and sketches without a check.
#[test]
fn an_analysis_of_no_rows_has_all_of_its_parts() {
    use tipb::analyze_req::AnalyzeType::*;
    let column = tipb::ColumnInfo { column_id: 1, tp: code::BIGINT.into(), ..Default::default() };
    let table =
        tipb::AnalyzeColumnsReq { columns_info: vec![encoded(column)], ..Default::default() };
    let field =
        |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    // The first field of each is a zero: the number of distinct values, and the mask.
    let (histogram, sketch) = ([0x08, 0], [0x08, 0]);
    let collector = [&[0x10, 0, 0x18, 0], &field(4, &sketch)[..]].concat();
    let index = [field(1, &histogram), field(3, &collector)].concat();
    let columns = [field(1, &[&collector[..], &[0x30, 0]].concat()), field(2, &histogram)].concat();
    let rows = [&[0x10, 0, 0x18, 0], &field(4, &sketch)[..], &[0x28, 0]].concat();
    for (kind, expected) in [
        (TypeIndex, index.clone()),
        (TypeCommonHandle, index.clone()),
        (TypeColumn, columns.clone()),
        (TypeMixed, [field(1, &columns), field(2, &index)].concat()),
        (TypeFullSampling, field(3, &rows)),
    ] {
        let request =
            tipb::AnalyzeReq { tp: kind.into(), idx_req: None, col_req: Some(table.clone()) };
        assert_eq!(run(104, encoded(request), Vec::new()).unwrap(), expected, "{kind:?}");
    }
}
