package listener

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRefusedHandshakesAreLoggedAtALimitedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		r := &refusals{log: slog.New(slog.NewTextHandler(&out, nil))}
		note := func(all ...error) {
			for _, err := range all {
				r.note(t.Context(), &net.TCPAddr{}, err)
			}
		}
		note(nil, io.EOF, &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded}, errors.New("no identity"), errors.New("second"), errors.New("third"))
		<-time.After(refusalInterval)
		note(&net.OpError{Op: "remote error", Err: errors.New("unknown authority")})
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		if len(lines) != 2 || !strings.Contains(lines[0], "no identity") || !strings.HasSuffix(lines[1], `unknown authority" others_not_logged=2`) {
			t.Errorf("the log is %q", lines)
		}
	})
}
