package renew_test

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"reflect"
	"slices"
	"strings"
	"testing"

	"tidal/node/internal/certs/renew"
)

func someToken() renew.Token {
	return renew.Token{
		Root: [32]byte{1}, Secret: [32]byte{2, 3}, Identity: "spiffe://prod/node/d", Advertise: "https://d:8433",
		Endpoints: []string{"https://a:8433", "https://[::1]:1"},
	}
}

func TestTokenSurvivesEditorsAndTerminals(t *testing.T) {
	want := someToken()
	text := want.Encode()
	for _, saved := range []string{text, text + "\n", "\ufeff" + text + "\r\n", "  " + text[:40] + "\n" + text[40:]} {
		if got, err := renew.ParseToken(saved); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %+v, %v", saved, got, err)
		}
	}
}

func TestDamagedTokenIsRefusedWithoutBeingQuoted(t *testing.T) {
	good := someToken()
	text := good.Encode()
	bad := []string{strings.ToUpper(text), text + text, text[:30] + "x" + text[31:], strings.Repeat(text, 100)}
	for n := range len(text) {
		bad = append(bad, text[:n])
	}
	for _, change := range []func(*renew.Token){
		func(t *renew.Token) { t.Endpoints = nil },
		func(t *renew.Token) { t.Endpoints = []string{"http://a:8433"} },
		func(t *renew.Token) { t.Advertise = "https://d/path" },
		func(t *renew.Token) { t.Identity = "spiffe://prod/node/\x1b[2J" },
	} {
		token := someToken()
		change(&token)
		bad = append(bad, token.Encode())
	}
	for _, b := range bad {
		if _, err := renew.ParseToken(b); !errors.Is(err, renew.ErrToken) || strings.Contains(err.Error(), text[8:20]) {
			t.Errorf("%q: %v", b, err)
		}
	}
}

func FuzzParseToken(f *testing.F) {
	good := someToken()
	body, _ := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(good.Encode(), "tidal1_"))
	f.Add([]byte(good.Encode()))
	f.Add(body[:len(body)-crc32.Size])
	f.Fuzz(func(t *testing.T, b []byte) {
		// The second form has a checksum, which the fuzzer would never find.
		summed := binary.BigEndian.AppendUint32(slices.Clip(b), crc32.ChecksumIEEE(b))
		for _, text := range []string{string(b), "tidal1_" + base64.RawURLEncoding.EncodeToString(summed)} {
			token, err := renew.ParseToken(text)
			if err != nil {
				continue
			}
			if again, err := renew.ParseToken(token.Encode()); err != nil || !reflect.DeepEqual(again, token) {
				t.Errorf("%+v became %+v, %v", token, again, err)
			}
		}
	})
}
