package deploy_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

const root = "../../../.."

var buildPackages = sync.OnceValue(func() error { return rig.Run("make", "-C", root, "package") })

// runScript runs a script of this folder at the top of the checkout, with fresh packages in dist.
func runScript(t *testing.T, name string, args ...string) {
	t.Helper()
	if err := buildPackages(); err != nil {
		t.Fatal(err)
	}
	runWithoutPackages(t, name, args...)
}

func runWithoutPackages(t *testing.T, name string, args ...string) {
	t.Helper()
	cmd := exec.Command("cmd/tidal/e2e/deploy/"+name, args...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "GOGC=")
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}

// runScene runs a function of the script server on fresh Debian systems. A scene takes about five minutes, so only
// the first install, the upgrade and the way back belong to the tier release.
func runScene(t *testing.T, lowest tier.Tier, scene string) {
	t.Helper()
	tier.SkipBelow(t, lowest)
	rig.NeedRoot(t)
	rig.Foreign(t, "debian")
	t.Parallel()
	runScript(t, "server", "main", scene)
}

func TestInstallsFromSourceAndArchiveWork(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	runScript(t, "installed")
}

func TestServersAreInstalledAsPrinted(t *testing.T) {
	runScene(t, tier.Release, "first_install")
}

func TestHostsLiveAsPrintedUnderAWatchAndALock(t *testing.T) {
	rig.Foreign(t, "debian")
	rig.NeedRoot(t)
	etcdctl := rig.Foreign(t, "etcdctl")
	t.Parallel()

	nextRelease := filepath.Join(t.TempDir(), "tidal")
	rig.MarkedBinary(t, nextRelease, "proctest-release-B", "1-5")
	runWithoutPackages(t, "hosts", "main", rig.Binary(t), nextRelease, etcdctl)
}

func TestServersRunOnCertificatesInFiles(t *testing.T) {
	runScene(t, tier.Soak, "with_files")
}

func TestServersInZonesConfineTenants(t *testing.T) {
	runScene(t, tier.Soak, "shared_in_zones")
}

func TestServersAnswerThroughTheProxyUnit(t *testing.T) {
	runScene(t, tier.Soak, "with_proxy")
}

func TestServersReturnFromTheirArchive(t *testing.T) {
	runScene(t, tier.Soak, "with_archive")
}

func TestServersSurviveTheDisasterDrills(t *testing.T) {
	runScene(t, tier.Soak, "disasters")
}

func TestServersPatchAndRebootUnderLoad(t *testing.T) {
	runScene(t, tier.Soak, "patch_and_reboot")
}

func TestServersUpgradeByPackageUnderLoad(t *testing.T) {
	runScene(t, tier.Release, "upgrade")
}

func TestServersGoBackFromBadBinaries(t *testing.T) {
	runScene(t, tier.Release, "bad_binaries")
}

func TestServersGoBackAlthoughTheRollIsKilled(t *testing.T) {
	runScene(t, tier.Soak, "bad_binaries_with_kills")
}

// runSceneOfOthers runs a function of the script others on Debian systems with Patroni and etcd.
func runSceneOfOthers(t *testing.T, lowest tier.Tier, scene string, args ...string) {
	t.Helper()
	tier.SkipBelow(t, lowest)
	rig.NeedRoot(t)
	rig.Foreign(t, "debian-patroni")
	t.Parallel()
	runWithoutPackages(t, "others", append([]string{"main", scene, rig.Binary(t)}, args...)...)
}

func TestPatroniAndEtcdArePatchedTogether(t *testing.T) {
	runSceneOfOthers(t, tier.Release, "patroni_with_etcd")
}

func TestPatchesAndSettingsAreInEffectAfterTheirRoll(t *testing.T) {
	// The systems have the other packages that needrestart depends on.
	downloads := rig.DownloadPackages(t, "needrestart", "libintl-perl", "libmodule-find-perl", "libsort-naturally-perl")
	runSceneOfOthers(t, tier.Release, "changes_take_effect", downloads)
}

func TestPatchOutlivesTidalAndItsConnection(t *testing.T) {
	runSceneOfOthers(t, tier.Release, "interrupted_patches")
}

// downloadForImage returns a folder with some packages, and with those of their dependencies that the systems lack.
func downloadForImage(t *testing.T, packages ...string) string {
	t.Helper()
	rig.NeedRoot(t)
	image := rig.Foreign(t, "debian-patroni")

	downloads := t.TempDir()
	arguments := []string{
		"install", "-qq", "--download-only", "--no-install-recommends", "-o", "Debug::NoLocking=true",
		"-o", "Dir::State::status=" + image + "/var/lib/dpkg/status", "-o", "Dir::Cache::archives=" + downloads, "-o", "Dir::Cache::pkgcache=",
	}
	if err := rig.Run("apt-get", append(arguments, packages...)...); err != nil {
		t.Skipf("needs Debian's packages %s: %v", packages, err)
	}
	return downloads
}

func TestPatchWithDnfRestartsWhatItHasReplaced(t *testing.T) {
	runSceneOfOthers(t, tier.Release, "patches_with_dnf", downloadForImage(t, "dnf", "dnf-plugins-core", "createrepo-c"))
}

func TestPatchWithRebootsFailsNoQueryThroughAPooler(t *testing.T) {
	runSceneOfOthers(t, tier.Release, "patch_behind_pooler", downloadForImage(t, "pgbouncer"))
}

func TestServersPauseForAServiceThatARebootLoses(t *testing.T) {
	rig.Foreign(t, "debian")
	rig.NeedRoot(t)
	t.Parallel()
	runWithoutPackages(t, "others", "main", "disabled_unit", rig.Binary(t))
}

func TestEtcdAndTidalAreRebootedTogether(t *testing.T) {
	runSceneOfOthers(t, tier.Soak, "etcd_with_tidal")
}

func TestEtcdMovesToTidalsAuthorityAndATimerRenews(t *testing.T) {
	runSceneOfOthers(t, tier.Soak, "etcd_certificates")
}

func TestKubernetesInstallsScalesUpgradesAndRecovers(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	rig.NeedRoot(t)
	if _, err := os.Stat("/sys/fs/cgroup/cpuset"); err != nil {
		t.Skip("needs cgroups v1")
	}
	rig.Foreign(t, "kubernetes")
	rig.Foreign(t, "weed")
	runScript(t, "kubernetes")
}
