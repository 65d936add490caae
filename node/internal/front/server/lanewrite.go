package server

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// laneResponse is a lane's reusable http.ResponseWriter. It supports http.ResponseController.
type laneResponse struct {
	l      *lane
	header http.Header
	out    []byte // buffered output
	status int    // 0 before WriteHeader
	left   int    // remaining Content-Length; longer writes fail
	last   bool   // close the connection after this response
	err    error  // first write error
}

func (a *laneResponse) attach(l *lane) {
	a.l = l
	a.header = make(http.Header, 8)
}

// reset prepares the next response.
func (a *laneResponse) reset() {
	clear(a.header)
	a.status = 0
	a.left = 0
	a.last = false
}

// Header implements http.ResponseWriter.
func (a *laneResponse) Header() http.Header { return a.header }

// WriteHeader implements http.ResponseWriter.
func (a *laneResponse) WriteHeader(status int) {
	if a.status != 0 {
		return
	}
	a.status = status
	length := a.header["Content-Length"]
	switch {
	case a.l.req.Method == http.MethodHead, status == http.StatusNoContent, status == http.StatusNotModified:
	case len(length) == 1:
		a.left, _ = strconv.Atoi(length[0])
	default:
		a.header["Content-Length"] = []string{"0"} // row handlers set the length of every body
	}
	a.last = len(a.header["Connection"]) > 0
	b := append(a.out, "HTTP/1.1 "...)
	b = strconv.AppendInt(b, int64(status), 10)
	b = append(append(b, ' '), http.StatusText(status)...)
	b = append(b, "\r\nDate: "...)
	b = time.Now().UTC().AppendFormat(b, http.TimeFormat)
	b = append(b, "\r\n"...)
	for name, values := range a.header {
		for _, v := range values {
			b = append(append(b, name...), ": "...)
			b = append(append(b, oneLine(v)...), "\r\n"...)
		}
	}
	a.out = append(b, "\r\n"...)
}

// oneLine replaces line breaks in a header value, as net/http does.
func oneLine(v string) string {
	if strings.ContainsAny(v, "\r\n") {
		return strings.NewReplacer("\r", " ", "\n", " ").Replace(v)
	}
	return v
}

// Write implements http.ResponseWriter.
func (a *laneResponse) Write(b []byte) (int, error) {
	if a.status == 0 {
		a.WriteHeader(http.StatusOK)
	}
	if len(b) > a.left {
		return 0, http.ErrContentLength
	}
	a.left -= len(b)
	if len(a.out)+len(b) <= laneBuffer {
		a.out = append(a.out, b...)
		return len(b), nil
	}
	if !a.writeBuffer() {
		return 0, a.err
	}
	n, err := a.l.nc.Write(b)
	a.err = err
	return n, err
}

// writeBuffer sends the buffered output and reports success.
func (a *laneResponse) writeBuffer() bool {
	if a.err == nil && len(a.out) > 0 {
		_, a.err = a.l.nc.Write(a.out)
	}
	a.out = a.out[:0]
	if cap(a.out) > 2*laneBuffer {
		a.out = nil
	}
	return a.err == nil
}

// finish completes the response, and reports whether the connection stays open.
func (a *laneResponse) finish() bool {
	if a.status == 0 {
		a.WriteHeader(http.StatusOK)
	}
	if a.left > 0 && a.err == nil {
		a.err = io.ErrUnexpectedEOF
	}
	return a.writeBuffer() && !a.last
}

// FlushError sends the buffered output.
func (a *laneResponse) FlushError() error {
	a.writeBuffer()
	return a.err
}

// SetReadDeadline does nothing, because the request is fully buffered.
func (a *laneResponse) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline sets the deadline for the rest of the response.
func (a *laneResponse) SetWriteDeadline(t time.Time) error {
	a.l.writeBy = t
	return a.l.nc.SetWriteDeadline(t)
}
