package recipe_test

import (
	"os"
	"testing"

	"tidal/roll/internal/system/systemtest"
)

func TestMain(m *testing.M) { os.Exit(systemtest.RunWithoutSSH(m)) }
