package rafthost

import (
	"testing"
	"testing/synctest"
	"time"
)

// Without further reports, the leader would count a long copy as stalled and release its log.
func TestSnapshotProgressIsReportedOnceInEachInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := &Host{}
		sender := &delivery{host: host}
		sendPart := func(part string, wantReports int) {
			t.Helper()
			sender.reportProgress(1, 1)
			if got := len(host.mu.items); got != wantReports {
				t.Errorf("the inbox has %d reports after %s, want %d", got, part, wantReports)
			}
		}
		host.mu.calls = maxInboxCalls
		sendPart("a part that finds the inbox full", 0)
		host.mu.calls = 0
		sendPart("the first part that finds room", 1)
		<-time.After(progressInterval / 2)
		sendPart("a part within the interval", 1)
		<-time.After(progressInterval / 2)
		sendPart("a part at the end of the interval", 2)
	})
}
