package profile

import (
	"testing"

	"tidal/roll/contexts"
)

func TestPresetInPlaceOfTheRestartIsRefused(t *testing.T) {
	for restart, isRefused := range map[string]bool{"patch-ssh": true, "reboot-ssh": true, "ssh {host} reboot": false} {
		var target contexts.Target
		target.Restart = restart

		if err := CheckConverted(target); (err != nil) != isRefused {
			t.Errorf("%s: the error is %v", restart, err)
		}
	}
}
