;; The smallest useful module: `wasm.lists.of(a, b)` returns the array of its arguments.
(module
  (memory (export "memory") 16)
  ;; The input always goes to address 0, which is then the address of the output too.
  (func (export "alloc") (param $length i32) (result i32)
    (i32.const 0))
  (func (export "of") (param $input i32) (param $length i32) (result i64)
    (i64.extend_i32_u (local.get $length))))
