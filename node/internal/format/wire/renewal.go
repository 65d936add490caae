package wire

// Renewal is the metadata leader's reply to a lease grant or renewal: the metadata's frontier.
type Renewal struct {
	Term, Index uint64
}

const renewalFormat = 1

// AppendRenewal appends a renewal.
func AppendRenewal(dst []byte, r Renewal) []byte {
	return AppendUvarint(AppendUvarint(append(dst, renewalFormat), r.Term), r.Index)
}

// DecodeRenewal is the inverse of AppendRenewal. Trailing fields of later releases are ignored.
func DecodeRenewal(b []byte) (Renewal, error) {
	r := NewReader(b)
	r.format("format of a renewal", renewalFormat)
	v := Renewal{Term: r.Uvarint("term of a renewal"), Index: r.Uvarint("index of a renewal")}
	return v, r.Err()
}
