package certs

import (
	"bytes"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/pki"
	"tidal/roll/certs/audit"
	"tidal/roll/certs/delivery"
)

func TestSilentServerIsListedWithoutAnAnswer(t *testing.T) {
	silent := audit.Entry{Entry: pki.Entry{Kind: "served", Name: "c", Path: "127.0.0.1:8433"}, Served: true, Silent: true}
	var stdout, stderr bytes.Buffer
	a := &app{console.App{Stdout: &stdout, Stderr: &stderr}}

	err := a.printChecked(&audit.Report{Certificates: []audit.Entry{silent}}, console.FormatTable)
	if err != nil || !strings.Contains(stdout.String(), "served  c     no answer  -") {
		t.Errorf("%v\n%s", err, stdout.String())
	}
}

func TestSerialsThatBeginAlikeAreShownByTheirEnds(t *testing.T) {
	const serial = "4ed47640aaaa9121"
	for issued, want := range map[string]string{"4ed47640aaaa9122": "aaaa9121", serial: "4ed47640", "": "4ed47640"} {
		checked := &delivery.Checked{Issued: issued}
		checked.Serial = serial

		if got := serialShortener([]*delivery.Checked{checked})(serial); got != want {
			t.Errorf("beside %q the serial is shown as %s, want %s", issued, got, want)
		}
	}
}
