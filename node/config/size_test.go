package config_test

import (
	"testing"

	"tidal/node/config"
)

func TestParseSizeReadsUnitsAndRefusesOthers(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "17": 17, "1024KiB": 1 << 20, "16MiB": 16 << 20, "16 MiB": 16 << 20, "2GiB": 2 << 30, "1TiB": 1 << 40,
		"1.5GiB": 3 << 29, "512MB": 512e6, "0.1 kb": 100, "16mib": 16 << 20, "2Gi": 2 << 30, "2G": 2 << 30, "010": 10, "7B": 7,
		"": -1, "MiB": -1, "-1MiB": -1, "1.5": -1, "1,5GB": -1, "1e3MB": -1, "5%": -1, "9999999TiB": -1, "auto": -1,
	} {
		got, err := config.ParseSize(text)
		if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("%q: %d, want %d (%v)", text, got, want, err)
		}
	}
}

func TestBallastAndReserveFollowDiskSize(t *testing.T) {
	for _, x := range []struct {
		disk             config.Disk
		total            int64
		ballast, reserve int64
	}{
		{config.Default().Disk, 2 << 30, 2 << 30 / 100, 2 << 30 / 20},
		{config.Default().Disk, 1 << 40, 1 << 30, 2 << 30},
		{config.Disk{Ballast: "16MiB", Reserve: "64MiB"}, 1 << 40, 16 << 20, 64 << 20},
		{config.Disk{Ballast: "0", Reserve: config.Auto}, 400 << 20, 0, 64 << 20},
		{config.Disk{Ballast: "0", Reserve: config.Auto}, 100 << 20, 0, 25 << 20},
		{config.Disk{Ballast: "0.5%", Reserve: "5 %"}, 1e9, 5e6, 5e7},
		{config.Disk{Ballast: "0", Reserve: config.Auto}, 2 << 30, 0, 2 << 30 / 20},
	} {
		if ballast, reserve := x.disk.Sizes(x.total); ballast != x.ballast || reserve != x.reserve {
			t.Errorf("%+v of %d: ballast %d, reserve %d", x.disk, x.total, ballast, reserve)
		}
	}
}
