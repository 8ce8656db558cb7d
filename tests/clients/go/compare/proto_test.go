package compare

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// msg is an encoded protobuf message. TiDB's messages are written and read by field number, so
// that TiKV also checks the numbers in Troupe's .proto files.
type msg []byte

func (m msg) int(field protowire.Number, value int64) msg {
	return protowire.AppendVarint(protowire.AppendTag(slices.Clip(m), field, protowire.VarintType), uint64(value))
}

func (m msg) flag(field protowire.Number, value bool) msg {
	return m.int(field, int64(protowire.EncodeBool(value)))
}

func (m msg) bytes(field protowire.Number, values ...[]byte) msg {
	for _, value := range values {
		m = protowire.AppendBytes(protowire.AppendTag(slices.Clip(m), field, protowire.BytesType), value)
	}
	return m
}

// get returns the values of a field: those with a length, and those that are numbers.
func (m msg) get(field protowire.Number) (parts []msg, numbers []uint64) {
	for len(m) > 0 {
		number, kind, size := protowire.ConsumeField(m)
		_, _, tag := protowire.ConsumeTag(m)
		if number == field && kind == protowire.BytesType {
			part, _ := protowire.ConsumeBytes(m[tag:])
			parts = append(parts, part)
		} else if number == field {
			value, _ := protowire.ConsumeVarint(m[tag:])
			numbers = append(numbers, value)
		}
		m = m[size:]
	}
	return parts, numbers
}

func (m msg) parts(field protowire.Number) []msg {
	parts, _ := m.get(field)
	return parts
}

func (m msg) part(field protowire.Number) msg { return append(m.parts(field), nil)[0] }

// numbers accepts both packed and unpacked lists.
func (m msg) numbers(field protowire.Number) []uint64 {
	parts, numbers := m.get(field)
	for packed := slices.Concat(parts...); len(packed) > 0; {
		value, size := protowire.ConsumeVarint(packed)
		numbers, packed = append(numbers, value), packed[size:]
	}
	return numbers
}

func (m msg) number(field protowire.Number) uint64 { return append(m.numbers(field), 0)[0] }

// each describes every part of a repeated field.
func (m msg) each(field protowire.Number, describe func(msg) string) (all []string) {
	for _, part := range m.parts(field) {
		all = append(all, describe(part))
	}
	return all
}

func hexOf(m msg) string { return fmt.Sprintf("%x", []byte(m)) }
