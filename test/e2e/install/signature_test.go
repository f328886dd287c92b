//go:build integration && dist

package install_test

import (
	"path/filepath"
	"testing"
)

// TestDistSignature packs the release's programs as two signed releases, with a password-protected key
// from minisign. A node installs one and upgrades to the other, but refuses changed copies.
func TestDistSignature(t *testing.T) {
	// r is the output of "make dist". m is a fresh host with systemd, whose /media is the directory media. output runs
	// a command outside that host, given a directory and extra environment variables (dist_test.go).
	r, m, work := findRelease(t), bootWith(t), t.TempDir()
	media := filepath.Join(m.dir, "media")
	output(t, work, nil, "sh", "-euc", `printf 'secret\nsecret\n' | minisign -G -p "$0/key.pub" -s key`, media)
	output(t, work, nil, "tar", "-xzf", filepath.Join(r.dir, r.name("troupe_V_linux_amd64.tar.gz")), "--strip-components=1")
	for _, version := range []string{"1.0.0", "2.0.0"} {
		output(t, r.checkout, []string{
			"VERSION=" + version, "FROM=" + work + "/bin", "TARGETS=", "FORMATS=archive installer", "COMPRESS=none",
			"SIGNING_KEY=" + work + "/key", "SIGNING_PASSWORD=secret",
		}, "deploy/release", filepath.Join(media, version))
		output(t, media, nil, "minisign", "-V", "-H", "-p", "key.pub", "-m", version+"/SHA256SUMS")
	}

	m.run("/media/1.0.0/install.sh", "--release-key", "/media/key.pub")
	m.run("troupe", "up", "--detach", "--release-key", "/media/key.pub")
	agent := m.agentPID()
	m.run("cp", "-r", "/media/2.0.0", "/media/changed")
	// The changes accumulate. script and command are the expected errors of install.sh and "troupe upgrade".
	for _, c := range []struct{ change, script, command string }{
		{"echo >>troupe_2.0.0_linux_amd64.tar.gz", "does not match its checksum", "does not match its checksum"},
		{"sha256sum *.tar.gz >SHA256SUMS", "SHA256SUMS was changed", "does not match its signature"},
		{"rm SHA256SUMS.minisig", "cannot get SHA256SUMS.minisig", "requires a signed release"},
	} {
		m.shell("cd /media/changed; " + c.change)
		m.expectFailure("/usr/local/lib/troupe/install.sh /media/changed", c.script)
		m.expectFailure("troupe upgrade /media/changed --snapshot-dir /media", c.command)
	}
	if m.agentPID() != agent {
		t.Error("a refused release restarted the agent")
	}
	for _, version := range []string{"2.0.0", "1.0.0"} { // the second is still on the node
		contains(t, m.run("troupe", "upgrade", "/media/"+version, "--snapshot-dir", "/media", "--timeout=2m"), "all nodes run "+version)
	}
}
