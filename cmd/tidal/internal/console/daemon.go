package console

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
)

// LogFormatFlag returns the --log-format of a command that keeps running.
func LogFormatFlag() cli.Flag {
	return &cli.StringFlag{Name: "log-format", Usage: "`FORMAT` of the log on stderr: text or json", Value: "text"}
}

// LogLevelFlag returns the --log-level of such a command.
func LogLevelFlag() cli.Flag {
	return &cli.StringFlag{Name: "log-level", Usage: "lowest `LEVEL` to log: debug, info, warn or error", Value: "info"}
}

// Logger returns the logger for --log-level and --log-format.
func (a *App) Logger(c *cli.Context) (*slog.Logger, error) {
	var level slog.Level
	switch text := c.String("log-level"); text {
	case "debug", "info", "warn", "error":
		if err := level.UnmarshalText([]byte(text)); err != nil {
			return nil, err
		}
	default:
		return nil, fault.WithHint(fault.Usagef("unknown --log-level %q", text), "use debug, info, warn or error")
	}
	options := &slog.HandlerOptions{Level: level}
	switch text := c.String("log-format"); text {
	case "text":
		return slog.New(slog.NewTextHandler(a.Stderr, options)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(a.Stderr, options)), nil
	default:
		return nil, fault.WithHint(fault.Usagef("unknown --log-format %q", text), "use text or json")
	}
}

// NotifySystemd sends a state to systemd, if NOTIFY_SOCKET is set. See sd_notify(3).
func (a *App) NotifySystemd(ctx context.Context, state string) {
	path, _ := a.Env("NOTIFY_SOCKET")
	if path == "" {
		return
	}
	if err := sendNotice(ctx, path, state); err != nil {
		a.Notef("tidal: notify systemd: %v", err)
	}
}

func sendNotice(ctx context.Context, path, state string) error {
	if strings.HasPrefix(path, "@") { // an abstract socket
		path = "\x00" + path[1:]
	}
	c, err := (&net.Dialer{Timeout: time.Second}).DialContext(context.WithoutCancel(ctx), "unixgram", path)
	if err != nil {
		return err
	}
	if err = c.SetWriteDeadline(time.Now().Add(time.Second)); err == nil { // the caller may be the node's watchdog, which must not block
		_, err = io.WriteString(c, state)
	}
	return errors.Join(err, c.Close())
}
