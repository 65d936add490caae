package server

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"tidal/node/api"
)

// Programs manages the binaries on the node's machine. Its errors are *api.Error.
type Programs interface {
	Programs(ctx context.Context) (api.Programs, error)
	// CheckProgram verifies that a binary on the machine can run the node.
	CheckProgram(ctx context.Context, sha256 string) (api.Program, error)
	// StageProgram stores and checks an uploaded binary. Read errors of content are returned unchanged.
	StageProgram(ctx context.Context, sha256 string, content io.Reader) (api.Program, error)
}

// uploadResponseTimeout is the time limit for the response to an upload.
const uploadResponseTimeout = time.Minute

// listPrograms answers GET /v1/node/binary.
func (x *exchange) listPrograms() error {
	if _, err := x.query(); err != nil {
		return err
	}
	list, err := x.s.o.Programs.Programs(x.r.Context())
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, list)
}

// checkProgram answers POST /v1/node/binary.
func (x *exchange) checkProgram() error {
	c, err := readJSON[api.ProgramCheck](x, maxOrder, "the check")
	if err != nil {
		return err
	}
	if err = api.CheckSHA256(c.SHA256); err != nil && c.SHA256 != "" {
		return err
	}
	p, err := x.s.o.Programs.CheckProgram(x.r.Context(), c.SHA256)
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, p)
}

// putProgram answers PUT /v1/node/binary, whose body is not held in memory.
func (x *exchange) putProgram() error {
	q, err := x.query("sha256")
	if err != nil {
		return err
	}
	if err = api.CheckSHA256(q.Get("sha256")); err != nil {
		return err
	}
	if x.r.ContentLength > api.MaxProgram {
		return tooLarge("the binary", api.MaxProgram)
	}
	s := &upload{x: x, left: api.MaxProgram}
	p, err := x.s.o.Programs.StageProgram(x.r.Context(), q.Get("sha256"), s)
	// The upload may have outlasted the server's WriteTimeout. The call fails only on connections
	// without deadlines.
	_ = http.NewResponseController(x.w).SetWriteDeadline(time.Now().Add(uploadResponseTimeout))
	if s.err != nil {
		return s.err
	}
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, p)
}

// upload streams a request body with a size limit and a deadline for each chunk.
type upload struct {
	x    *exchange
	left int   // bytes until the size limit
	mark int   // bytes read since the last deadline was set
	err  error // read error, for the client
}

// Read implements io.Reader.
func (s *upload) Read(p []byte) (int, error) {
	n, err := s.x.r.Body.Read(p[:min(len(p), s.left+1)])
	s.left -= n
	if s.left < 0 {
		s.err = tooLarge("the binary", api.MaxProgram)
		return 0, s.err
	}
	s.mark += n
	if s.mark >= bodyChunk {
		s.mark = 0
		s.x.expectBody()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		s.err = bodyError(err)
		return n, s.err
	}
	return n, err
}
