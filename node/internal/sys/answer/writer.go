package answer

import (
	"bytes"
	"context"
)

// partBytes is the amount of text that a Writer collects before it sends any.
const partBytes = 256 << 10

// Writer sends the text of an answer in parts, because the whole can be six times as large as the rows. After a failed
// send it does nothing.
type Writer struct {
	text bytes.Buffer
	send func(part []byte, last bool) error
	err  error
}

// NewWriter returns a writer whose user encodes in the reservation's time slices. send gets each part, and whether Flush has ended
// it.
func (r *Reservation) NewWriter(ctx context.Context, send func(part []byte, last bool) error) *Writer {
	return &Writer{send: func(part []byte, last bool) error {
		err := send(part, last)
		if err == nil && !last {
			r.Encode(ctx, len(part))
		}
		return err
	}}
}

// Failed reports whether further text is in vain.
func (w *Writer) Failed() bool { return w.err != nil }

// Spare returns an empty slice, to which the argument of the next Bytes may be appended.
func (w *Writer) Spare() []byte { return w.text.AvailableBuffer() }

// Bytes adds text.
func (w *Writer) Bytes(text []byte) {
	w.text.Write(text)
	if w.text.Len() >= partBytes {
		w.sendText(false)
	}
}

// Text adds a short text.
func (w *Writer) Text(text string) { w.text.WriteString(text) }

// Flush sends the rest, and returns the first error of any send. The writer can be used again.
func (w *Writer) Flush() error {
	w.sendText(true)
	if w.text.Cap() > FreeBytes {
		w.text = bytes.Buffer{}
	}
	return w.err
}

func (w *Writer) sendText(last bool) {
	if w.err == nil {
		w.err = w.send(w.text.Bytes(), last)
	}
	w.text.Reset()
}
