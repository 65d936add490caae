package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/user"
	"strconv"

	"tidal/node/kit/fault"
)

// everyUser is the value of --allow-user that admits whoever can connect.
const everyUser = "*"

const (
	privateSocketMode = 0o600
	sharedSocketMode  = 0o666 // The proxy itself then decides whom it serves.
)

// allowedUsers are the users of this machine whose programs the proxy serves.
type allowedUsers struct {
	everybody bool
	ids       map[uint32]bool // always has the proxy's own
}

// parseUsers reads the values of --allow-user.
func parseUsers(names []string) (allowedUsers, error) {
	users := allowedUsers{ids: map[uint32]bool{uint32(os.Geteuid()): true}}
	for _, name := range names {
		if name == everyUser {
			users.everybody = true
			continue
		}

		number := name
		if account, err := user.Lookup(name); err == nil {
			number = account.Uid
		}
		id, err := strconv.ParseUint(number, 10, 32)
		if err != nil {
			return users, fault.WithHint(fault.Usagef("proxy: --allow-user %q is no user of this machine", name), "give the number that `id -u USER` prints")
		}
		users.ids[uint32(id)] = true
	}
	return users, nil
}

// listen opens an address for these users only.
func (u allowedUsers) listen(ctx context.Context, at address, log *slog.Logger) (net.Listener, error) {
	if u.everybody {
		return at.listen(ctx, sharedSocketMode)
	}
	if at.network == "unix" && len(u.ids) == 1 { // The file's mode is enough, on every system.
		return at.listen(ctx, privateSocketMode)
	}

	if err := checkPeersAreKnown(ctx, at); err != nil {
		return nil, fault.WithHint(fmt.Errorf("this system does not tell which user connects: %w", err),
			"use --listen unix:PATH without --allow-user, or --allow-user '*' if every user of this machine may have the certificate's rights")
	}
	l, err := at.listen(ctx, sharedSocketMode)
	if err != nil {
		return nil, err
	}
	return &guardedListener{Listener: l, allowed: u.ids, reported: map[uint32]bool{}, log: log}, nil
}

// errPeerHasLeft means that no process holds the other end of a connection any more.
var errPeerHasLeft = errors.New("the client has closed the connection")

// guardedListener closes the connections of other users before a byte is read. One goroutine calls Accept.
type guardedListener struct {
	net.Listener

	allowed  map[uint32]bool
	reported map[uint32]bool // A user is logged once, so that none can fill the log.
	log      *slog.Logger
}

// Accept returns the next connection of an allowed user.
func (l *guardedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if l.admits(conn) {
			return conn, nil
		}
		_ = conn.Close() // nothing was sent
	}
}

func (l *guardedListener) admits(conn net.Conn) bool {
	id, err := peerUser(conn)
	switch {
	case errors.Is(err, errPeerHasLeft):
		return false
	case err != nil:
		l.log.Warn("refused a connection whose user is unknown", "error", err)
		return false
	case l.allowed[id]:
		return true
	}

	if !l.reported[id] {
		l.reported[id] = true
		l.log.Warn("refusing the connections of another user", "user_id", id, "hint", fmt.Sprintf("--allow-user %d admits that user", id))
	}
	return false
}
