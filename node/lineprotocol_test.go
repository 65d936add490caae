package node_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
)

// serveLines is a whole front end, to show that one needs only kv and api. It answers each line "get TABLE KEY" or
// "put TABLE KEY VALUE" with "ok VALUE" or an error's code, and gives up on a request after timeout.
func serveLines(ctx context.Context, rows *kv.Service, client api.Principal, timeout time.Duration, in io.Reader, out io.Writer) {
	for lines := bufio.NewScanner(in); lines.Scan(); {
		begun := time.Now()
		var resp *api.Response
		req, err := parseLine(lines.Text())
		if err == nil {
			req.Principal, req.Deadline = client, begun.Add(timeout)
			resp, err = rows.Do(ctx, req, "")
		}
		var outcome kv.Outcome
		if err == nil {
			fmt.Fprintf(out, "ok %s\n", resp.Value)
		} else {
			outcome.Code = api.AsError(err).Code
			fmt.Fprintln(out, outcome.Code)
		}
		outcome.Took = time.Since(begun)
		rows.Report(outcome)
	}
}

func parseLine(line string) (*api.Request, error) {
	switch f := strings.Fields(line); {
	case len(f) == 3 && f[0] == "get":
		return &api.Request{Op: api.OpGet, Table: f[1], Key: f[2]}, nil
	case len(f) == 4 && f[0] == "put":
		return &api.Request{Op: api.OpPut, Table: f[1], Key: f[2], Value: []byte(f[3])}, nil
	}
	return nil, &api.Error{Code: api.CodeBadRequest, Message: "want get TABLE KEY or put TABLE KEY VALUE"}
}
