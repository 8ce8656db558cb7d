//! Limits the cost of compiling a module, and makes all of its work consume fuel.
//!
//! Winch charges a fixed amount per instruction, and checks the balance only when it enters a
//! function or a loop. That leaves three gaps, which we close by inserting instructions:
//!
//! | unmetered work | what we insert |
//! |---|---|
//! | the bytes that `memory.fill` and `memory.copy` write | a loop that counts them down |
//! | zeroing a function's locals | `nop`s, which have a price |
//! | the code that runs while a deep recursion returns | an empty loop after each call |
//!
//! Wasmtime validates the result, so memory safety does not depend on this file.
use super::sandbox::MAX_MEMORY_BYTES;
use std::ops::Range;
use wasmtime::wasmparser::{
    FuncValidator, FuncValidatorAllocations, FunctionBody, Operator, Parser, Payload, ValidPayload,
    Validator, ValidatorResources,
};
use wasmtime::{OperatorCost, Result, WasmFeatures, ensure};

/// What rustc emits by default. Table instructions and `memory.init` would need metering too, and
/// multiple results would let a short branch compile to a thousand moves.
pub(super) const FEATURES: WasmFeatures = WasmFeatures::FLOATS
    .union(WasmFeatures::MUTABLE_GLOBAL)
    .union(WasmFeatures::SIGN_EXTENSION)
    .union(WasmFeatures::SATURATING_FLOAT_TO_INT)
    .union(WasmFeatures::BULK_MEMORY_OPT)
    .union(WasmFeatures::CALL_INDIRECT_OVERLONG);

/// Maximum estimated work to compile a module, in simple instructions.
const MAX_COMPLEXITY: usize = 500_000;
/// The complexity of an instruction that compiles to a call or a fuel check.
const CALL_COMPLEXITY: usize = 10;
const LOCALS_PER_NOP: u8 = 8;
/// Must be below 64, to fit in one byte of signed LEB128.
const BYTES_PER_ITERATION: u8 = 32;
const PAGE_BYTES: u64 = 64 << 10;

const CODE_SECTION: u8 = 10;
const TYPE_I32: u8 = 0x7f;
const NO_RESULT: u8 = 0x40;
const NOP: u8 = 0x01;
const LOOP: u8 = 0x03;
const END: u8 = 0x0b;
const BR_IF: u8 = 0x0d;
const LOCAL_GET: u8 = 0x20;
const LOCAL_TEE: u8 = 0x22;
const I32_CONST: u8 = 0x41;
const I32_GT_S: u8 = 0x4a;
const I32_SUB: u8 = 0x6b;

/// Returns the fuel that each instruction consumes.
pub(super) fn costs() -> OperatorCost {
    OperatorCost {
        Nop: LOCALS_PER_NOP,
        // These are free by default, but Winch emits code for them.
        Loop: 1,
        End: 1,
        // These can read a whole address, so a chain of them can miss the CPU's caches at every step.
        I32Load: 8,
        I64Load: 8,
        I64Load32S: 8,
        I64Load32U: 8,
        F32Load: 8,
        F64Load: 8,
        // These call the host.
        MemoryGrow: u8::MAX,
        MemoryFill: 32,
        MemoryCopy: 32,
        ..OperatorCost::new()
    }
}

/// Validates a module, and returns it with metering and without custom sections.
pub(super) fn instrument(binary: &[u8]) -> Result<Vec<u8>> {
    let mut validator = Validator::new_with_features(FEATURES);
    let (mut module, mut bodies) = (b"\0asm\x01\0\0\0".to_vec(), Vec::new());
    let (mut bodies_left, mut complexity) = (0, 0);
    for payload in Parser::new(0).parse_all(binary) {
        let payload = payload?;
        check_section(&payload)?;
        match (validator.payload(&payload)?, &payload) {
            (ValidPayload::Func(function, body), _) => {
                let function = function.into_validator(FuncValidatorAllocations::default());
                push_sized(
                    &mut bodies,
                    &instrument_body(binary, &body, function, &mut complexity)?,
                );
                bodies_left -= 1;
                if bodies_left == 0 {
                    module.push(CODE_SECTION);
                    push_sized(&mut module, &bodies);
                }
            }
            (_, Payload::CodeSectionStart { count, .. }) => {
                bodies_left = *count as usize;
                bodies = leb128(bodies_left);
            }
            (_, Payload::CustomSection(_)) => {}
            _ => {
                if let Some((id, range)) = payload.as_section() {
                    module.push(id);
                    push_sized(&mut module, part(binary, range));
                }
            }
        }
    }
    Ok(module)
}

/// Limits the declarations. Most take a few bytes, but make Wasmtime generate a function or allocate memory.
fn check_section(payload: &Payload<'_>) -> Result<()> {
    match payload {
        Payload::ImportSection(imports) => {
            ensure!(imports.count() == 0, "it must not import anything, not even WASI");
            Ok(())
        }
        Payload::TypeSection(types) => {
            at_most(types.count(), 128, "types")?;
            let mut types = types.clone().into_iter_err_on_gc_types();
            types.try_for_each(|it| at_most(it?.params().len(), 20, "parameters in one function"))
        }
        Payload::FunctionSection(functions) => at_most(functions.count(), 4096, "functions"),
        Payload::TableSection(tables) => {
            let mut tables = tables.clone().into_iter();
            tables.try_for_each(|it| at_most(it?.ty.initial, 512, "table entries"))
        }
        Payload::MemorySection(memories) => memories.clone().into_iter().try_for_each(|it| {
            at_most(it?.initial, MAX_MEMORY_BYTES as u64 / PAGE_BYTES, "pages of memory")
        }),
        Payload::GlobalSection(globals) => at_most(globals.count(), 256, "globals"),
        Payload::ExportSection(exports) => at_most(exports.count(), 64, "exports"),
        Payload::ElementSection(segments) => {
            let Range { start, end } = segments.range();
            at_most(end - start, 1024, "bytes of element segments")
        }
        Payload::DataSection(segments) => at_most(segments.count(), 64, "data segments"),
        _ => Ok(()),
    }
}

/// Returns the bytes between two positions that the parser has reported.
fn part(binary: &[u8], range: Range<u64>) -> &[u8] {
    &binary[range.start as usize..range.end as usize]
}

fn instrument_body(
    binary: &[u8],
    body: &FunctionBody<'_>,
    mut validator: FuncValidator<ValidatorResources>,
    complexity: &mut usize,
) -> Result<Vec<u8>> {
    validator.read_locals(&mut body.get_binary_reader())?;
    let locals = validator.len_locals() as usize;
    at_most(locals, 10_000, "locals in one function")?;
    *complexity += locals;

    // Declare one more local, as the counter of `countdown`.
    let (declarations, mut operators) = (body.get_locals_reader()?, body.get_operators_reader()?);
    let mut code = leb128(declarations.get_count() as usize + 1);
    code.extend(part(binary, declarations.original_position()..operators.original_position()));
    code.extend([1, TYPE_I32]);
    code.extend(std::iter::repeat_n(NOP, locals / usize::from(LOCALS_PER_NOP)));

    while !operators.eof() {
        let (operator, start) = operators.read_with_offset()?;
        // Winch walks the whole operand stack whenever it spills registers.
        *complexity += complexity_of(&operator) + validator.operand_stack_height() as usize / 16;
        ensure!(*complexity <= MAX_COMPLEXITY, "it has too much code; optimise it for size");
        validator.op(start, &operator)?;
        if matches!(operator, Operator::MemoryFill { .. } | Operator::MemoryCopy { .. }) {
            code.extend(countdown(&leb128(locals)));
        }
        code.extend(part(binary, start..operators.original_position()));
        if matches!(operator, Operator::Call { .. } | Operator::CallIndirect { .. }) {
            code.extend([LOOP, NO_RESULT, END]);
        }
    }
    operators.finish()?;
    Ok(code)
}

fn complexity_of(operator: &Operator<'_>) -> usize {
    match operator {
        Operator::BrTable { targets } => 1 + targets.len() as usize,
        Operator::Call { .. } | Operator::Loop { .. } | Operator::MemoryGrow { .. } => {
            CALL_COMPLEXITY
        }
        Operator::CallIndirect { .. }
        | Operator::MemoryFill { .. }
        | Operator::MemoryCopy { .. } => 3 * CALL_COMPLEXITY,
        _ => 1,
    }
}

/// Returns code that consumes fuel in proportion to the length on top of the stack, and leaves the
/// length there. A length of 2 GiB or more may be free, but it is out of bounds and so traps.
fn countdown(counter: &[u8]) -> Vec<u8> {
    [
        &[LOCAL_TEE],
        counter,
        &[LOOP, NO_RESULT, LOCAL_GET],
        counter,
        &[I32_CONST, BYTES_PER_ITERATION, I32_SUB, LOCAL_TEE],
        counter,
        &[I32_CONST, 0, I32_GT_S, BR_IF, 0, END],
    ]
    .concat()
}

pub(super) fn at_most<T: Ord + std::fmt::Display>(count: T, limit: T, what: &str) -> Result<()> {
    ensure!(count <= limit, "it has {count} {what}; the limit is {limit}");
    Ok(())
}

fn push_sized(output: &mut Vec<u8>, bytes: &[u8]) {
    output.extend(leb128(bytes.len()));
    output.extend(bytes);
}

fn leb128(mut number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}
