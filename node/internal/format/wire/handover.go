package wire

import (
	"fmt"
	"time"

	"tidal/node/api"
)

const handOverFormat = 1

// HandOver is an operator's order to a table's owner to hand the table over. The owner passes it
// on to the new owner with Keep set.
type HandOver struct {
	Table     api.TableID
	Keep      bool             // the receiver is the new owner and pins the table
	To        string           // node; "": the owner chooses
	TTL       time.Duration    // duration of the pin
	Owner     *api.Incarnation // required current owner; nil: any
	By        string           // operator's name
	Principal api.Principal    // client that gave the order
}

// AppendHandOver appends h.
func AppendHandOver(dst []byte, h *HandOver) []byte {
	dst = AppendUvarint(append(dst, handOverFormat), uint64(h.Table))
	dst = AppendBool(dst, h.Keep)
	dst = AppendString(dst, h.To)
	dst = AppendUvarint(dst, millis(h.TTL))
	dst = AppendBool(dst, h.Owner != nil)
	if h.Owner != nil {
		dst = AppendIncarnation(dst, *h.Owner)
	}
	dst = AppendString(dst, h.By)
	dst = AppendString(dst, h.Principal.Name)
	return append(dst, byte(h.Principal.Role))
}

// DecodeHandOver is the inverse of AppendHandOver. Trailing fields of later releases are ignored.
func DecodeHandOver(b []byte) (HandOver, error) {
	r := NewReader(b)
	r.format("format of a hand-over", handOverFormat)
	h := HandOver{
		Table: api.TableID(r.Uvarint("table id")), Keep: r.Bool("keep"), To: r.String("to", maxText), TTL: r.millis("ttl"),
	}
	if r.Bool("owner") {
		h.Owner = new(r.Incarnation("owner"))
	}
	h.By = r.String("by", maxText)
	h.Principal = api.Principal{Name: r.String("name", maxText), Role: api.Role(r.Byte("role"))}
	if err := r.Err(); err != nil {
		return HandOver{}, fmt.Errorf("hand-over: %w", err)
	}
	return h, nil
}
