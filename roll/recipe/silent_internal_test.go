package recipe

import (
	"crypto/x509"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"tidal/node/kit/fault"
)

func TestSilentNodesThatWantTLSGetAHintWithItsFlags(t *testing.T) {
	for why, flag := range map[string]string{
		"gRPC: error reading server preface: EOF":                                "--ca",
		"gRPC: error reading server preface: remote error: tls: bad certificate": "client certificate",
		"gRPC: write tcp 10.0.0.1:2379: write: broken pipe":                      "--cert",
		"gRPC: write tcp 10.0.0.1:2379: write: connection reset by peer":         "--cert",
		"remote error: tls: certificate required":                                "--cert",
	} {
		if hint := fault.HintOf(NewSilentError(3, why, nil)); !strings.Contains(hint, flag) {
			t.Errorf("%s: the hint is %q", why, hint)
		}
	}
}

func TestEachSignOfARefusedClientCertificateGetsAHintAboutTrust(t *testing.T) {
	for _, why := range []string{
		"gRPC: error reading server preface: remote error: tls: unknown certificate authority",
		"remote error: tls: unknown certificate authority",
		"gRPC: error reading server preface: EOF",
		"gRPC: write tcp 10.0.0.1:2379: write: broken pipe",
	} {
		if hint := fault.HintOf(NewSilentError(1, why, nil)); !strings.Contains(hint, "trust") {
			t.Errorf("%s: the hint is %q", why, hint)
		}
	}
}

func TestSilentNodesWithoutTLSGetAHintThatRemovesIt(t *testing.T) {
	for _, why := range []string{
		"gRPC: authentication handshake failed: EOF",
		"tls: first record does not look like a TLS handshake",
		"http: server gave HTTP response to HTTPS client",
	} {
		hint := fault.HintOf(NewSilentError(1, why, nil))
		if !strings.Contains(hint, "without --ca") || !strings.Contains(hint, "replaces the whole recipe") {
			t.Errorf("%s: the hint is %q", why, hint)
		}
	}
}

func TestTypeOfAFailureDecidesTheHintWhateverItsText(t *testing.T) {
	cluster := &Cluster{Config: &Config{}}
	for want, failure := range map[string]error{
		"set the cluster's ca": x509.UnknownAuthorityError{},
		"without --ca":         http.ErrSchemeMismatch,
		"and then close it":    syscall.ECONNRESET,
	} {
		hidden := noAnswerError{error: cluster.profileError(failure)}
		if hint := fault.HintOf(NewSilentError(1, "other words", hidden)); !strings.Contains(hint, want) {
			t.Errorf("%v: the hint is %q", failure, hint)
		}
	}
}
