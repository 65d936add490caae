package etcd

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"strconv"

	"google.golang.org/protobuf/reflect/protoreflect"

	"tidal/node/internal/sys/answer"
)

// writeMessage writes a response as protojson would with UseProtoNames. That package builds all of the text in memory,
// and varies its spacing on purpose, while shell scripts match etcd's output by text. No response has a map or a float.
func writeMessage(out *answer.Writer, m protoreflect.Message) {
	out.Text("{")
	fields := m.Descriptor().Fields()
	separator := `"`
	for i := range fields.Len() {
		f := fields.Get(i)
		if !m.Has(f) {
			continue
		}
		out.Text(separator)
		out.Text(string(f.Name()))
		out.Text(`":`)
		separator = `,"`
		if f.IsList() {
			writeList(out, f, m.Get(f).List())
		} else {
			writeValue(out, f, m.Get(f))
		}
	}
	out.Text("}")
}

func writeList(out *answer.Writer, f protoreflect.FieldDescriptor, list protoreflect.List) {
	out.Text("[")
	for i := 0; i < list.Len() && !out.Failed(); i++ {
		if i > 0 {
			out.Text(",")
		}
		writeValue(out, f, list.Get(i))
	}
	out.Text("]")
}

func writeValue(out *answer.Writer, f protoreflect.FieldDescriptor, v protoreflect.Value) {
	text := out.Spare()
	switch f.Kind() {
	case protoreflect.MessageKind:
		writeMessage(out, v.Message())
		return
	case protoreflect.BytesKind:
		text = append(base64.StdEncoding.AppendEncode(append(text, '"'), v.Bytes()), '"')
	case protoreflect.Int64Kind:
		text = append(strconv.AppendInt(append(text, '"'), v.Int(), 10), '"')
	case protoreflect.Uint64Kind:
		text = append(strconv.AppendUint(append(text, '"'), v.Uint(), 10), '"')
	case protoreflect.EnumKind:
		text = appendString(text, string(f.Enum().Values().ByNumber(v.Enum()).Name()))
	case protoreflect.StringKind:
		text = appendString(text, v.String())
	default: // a bool, or a number of 32 bits
		text = append(text, v.String()...)
	}
	out.Bytes(text)
}

func appendString(text []byte, s string) []byte {
	buf := bytes.NewBuffer(text)
	e := json.NewEncoder(buf)
	e.SetEscapeHTML(false)
	_ = e.Encode(s) //nolint:errchkjson // a string never fails
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n"))
}
