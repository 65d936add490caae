package valkey

import "testing"

func TestUserIsGoneOnlyIfTheNodeListsItsUsersWithoutIt(t *testing.T) {
	for name, c := range map[string]struct {
		values fields
		isGone bool
	}{
		"it is listed":        {values: fields{"user.default": "on", "user.shop": "on"}},
		"it is not listed":    {values: fields{"user.default": "on"}, isGone: true},
		"no user is readable": {values: fields{}},
	} {
		running := runningConfig{values: c.values}
		if isGone := running.lacks("user.shop"); isGone != c.isGone {
			t.Errorf("%s: lacks returns %t", name, isGone)
		}
	}
}
