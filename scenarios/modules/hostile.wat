;; Each of these functions must fail its own query, and nothing else.
(module
  (memory (export "memory") 256)
  (func (export "alloc") (param i32) (result i32)
    (i32.const 0))
  (func (export "spin") (param i32 i32) (result i64)
    (loop (result i64) (br 0)))
  ;; Writes to each new page, so that the system has to provide it.
  (func (export "grow") (param i32 i32) (result i64)
    (loop (result i64)
      (memory.fill (i32.shl (memory.grow (i32.const 1)) (i32.const 16)) (i32.const 1) (i32.const 65536))
      (br 0)))
  (func (export "trap") (param i32 i32) (result i64)
    (unreachable))
  ;; Returns all 16 MiB of its memory.
  (func (export "flood") (param i32 i32) (result i64)
    (i64.const 0x1000000)))
