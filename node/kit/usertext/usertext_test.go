package usertext_test

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"

	"tidal/node/kit/usertext"
)

func TestMarkedTextBecomesUTF8AndOtherBytesStay(t *testing.T) {
	for content, want := range map[string]string{
		"":                      "",
		"a":                     "a",
		"é\r\n":                 "é\r\n",
		"\xe9\x00":              "\xe9\x00", // A parser must see that this is no UTF-8.
		"\xef\xbb\xbf":          "",
		"\xef\xbb\xbfé":         "é",
		"\xef\xbb\xbf\xe9":      "\xe9",
		"\xff\xfe\xe9\x00a\x00": "éa",
		"\xfe\xff\x00\xe9\x00a": "éa",
	} {
		if got := string(usertext.Decode([]byte(content))); got != want {
			t.Errorf("%q is decoded as %q, want %q", content, got, want)
		}

		slowPipe := iotest.OneByteReader(strings.NewReader(content))
		if got, err := io.ReadAll(usertext.NewReader(slowPipe, encoding.Nop)); err != nil || string(got) != want {
			t.Errorf("%q is read as %q, want %q: %v", content, got, want, err)
		}
	}
}

func TestMarkOverridesTheNamedEncoding(t *testing.T) {
	for _, content := range []string{"\xe9", "\xef\xbb\xbfé", "\xff\xfe\xe9\x00"} {
		got, err := io.ReadAll(usertext.NewReader(strings.NewReader(content), charmap.Windows1252))
		if err != nil || string(got) != "é" {
			t.Errorf("%q is read as %q: %v", content, got, err)
		}
	}
}

func TestDamagedUTF16IsRefused(t *testing.T) {
	for name, content := range map[string]string{"half a unit": "\xff\xfea\x00b", "a lone surrogate": "\xfe\xff\xd8\x00\x00a"} {
		got, err := io.ReadAll(usertext.NewReader(strings.NewReader(content), encoding.Nop))
		if !errors.Is(err, usertext.ErrDamagedUTF16) {
			t.Errorf("%s is read as %q: %v", name, got, err)
		}
	}
}
