package chooser

import (
	"errors"
	"testing"

	"tidal/node/kit/dialer"
)

func TestOnlyAnEndpointWithoutASchemeIsMarkedSo(t *testing.T) {
	for endpoint, want := range map[string]bool{"localhost:2379": true, "10.0.0.1:2379": true, "ftp://localhost": false, "": false} {
		_, err := CheckEndpoint(endpoint)
		if err == nil || errors.Is(err, dialer.ErrNoScheme) != want {
			t.Errorf("%q is refused with %v; want the mark: %t", endpoint, err, want)
		}
	}
}
