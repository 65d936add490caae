//go:build linux

package server

import (
	"net"
	"testing"
	"time"

	"tidal/node/internal/sys/socket"
)

func TestOnlyBytesInItsOwnDirectionKeepATransferMoving(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	plain, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	counted := socket.Direct(plain)
	s := &Server{transfers: transfers{open: map[*Transfer]struct{}{}}}
	before := time.Now()
	upload := s.transfers.begin(counted, Upload)
	download := s.transfers.begin(counted, Download)
	if moving := s.MovingTransfers(before); moving != 0 {
		t.Errorf("%d transfers are counted that began later", moving)
	}

	if _, err = counted.Write([]byte("a heartbeat")); err != nil {
		t.Fatal(err)
	}
	later := time.Now().Add(StalledAfter)
	if !upload.checkStalledLocked(later) {
		t.Error("the node's own bytes keep an upload moving")
	}
	if download.checkStalledLocked(later) {
		t.Error("a download that has moved counts as stalled")
	}
}
