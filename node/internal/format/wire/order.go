package wire

import (
	"fmt"
	"time"

	"tidal/node/api"
)

const (
	orderFormat  = 1
	reportFormat = 1
)

// Order is an operator's order, forwarded to its target node.
type Order struct {
	Action    api.NodeAction
	Order     api.NodeOrder
	Principal api.Principal // client that gave the order
}

// AppendOrder appends o.
func AppendOrder(dst []byte, o *Order) []byte {
	dst = append(dst, orderFormat, byte(o.Action))
	dst = AppendString(dst, o.Order.TTL)
	dst = AppendUvarint(dst, o.Order.Epoch)
	dst = AppendString(dst, o.Order.By)
	dst = AppendString(dst, o.Principal.Name)
	dst = append(dst, byte(o.Principal.Role))
	return AppendString(AppendUvarint(dst, o.Order.Roll), o.Order.Binary)
}

// DecodeOrder is the inverse of AppendOrder. Trailing fields of later releases are ignored.
func DecodeOrder(b []byte) (Order, error) {
	r := NewReader(b)
	r.format("format of an order", orderFormat)
	o := Order{Action: api.NodeAction(r.Byte("action"))}
	o.Order = api.NodeOrder{TTL: r.String("ttl", maxText), Epoch: r.Uvarint("epoch"), By: r.String("by", maxText)}
	o.Principal = api.Principal{Name: r.String("name", maxText), Role: api.Role(r.Byte("role"))}
	o.Order.Roll = r.Uvarint("roll")
	o.Order.Binary = r.String("binary", maxText)
	if err := r.Err(); err != nil {
		return Order{}, fmt.Errorf("order: %w", err)
	}
	return o, nil
}

// AppendReport appends a node's answer to an order.
func AppendReport(dst []byte, p *api.NodeReport) []byte {
	dst = AppendIncarnation(append(dst, reportFormat), p.Incarnation)
	dst = AppendString(dst, p.Phase)
	dst = AppendBool(dst, p.Draining)
	dst = AppendUvarint(dst, uint64(p.Owned))
	dst = AppendBool(dst, p.Claim != nil)
	if c := p.Claim; c != nil {
		dst = AppendString(dst, c.By)
		dst = AppendUvarint(dst, c.Epoch)
		dst = AppendString(dst, c.EndsIn)
		dst = AppendUvarint(dst, c.Roll)
	}
	dst = appendCertificates(dst, p.Certificates)
	if c := p.Certificates; c != nil {
		dst = AppendString(dst, c.Key)
	}
	if p.OnTrial {
		dst = AppendBool(dst, true)
	}
	return dst
}

// DecodeReport is the inverse of AppendReport. Trailing fields of later releases are ignored.
func DecodeReport(b []byte) (api.NodeReport, error) {
	r := NewReader(b)
	r.format("format of a report", reportFormat)
	p := api.NodeReport{
		Incarnation: r.Incarnation("incarnation"), Phase: r.String("phase", maxText),
		Draining: r.Bool("draining"), Owned: int(r.Uvarint("tables owned")),
	}
	p.Node = p.Incarnation.Node
	if r.Bool("claim") {
		p.Claim = &api.Claim{By: r.String("by", maxText), Epoch: r.Uvarint("epoch"), EndsIn: r.String("ends in", maxText), Roll: r.Uvarint("roll")}
	}
	p.Certificates = readCertificates(r)
	if p.Certificates != nil {
		p.Certificates.Key = r.String("key", maxText)
	}
	if len(r.Rest()) > 0 { // only a node on trial sends this field
		p.OnTrial = r.Byte("on trial") == 1
	}
	if err := r.Err(); err != nil {
		return api.NodeReport{}, fmt.Errorf("report: %w", err)
	}
	return p, nil
}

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
