//go:build integration && dist

package install_test

import (
	"archive/zip"
	"bytes"
	"debug/macho"
	"debug/pe"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// release is the output of "make dist".
type release struct{ checkout, dir, version string }

func findRelease(t *testing.T) release {
	t.Helper()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	version := strings.TrimPrefix(os.Getenv("VERSION"), "v")
	if version == "" {
		t.Fatal(`VERSION is not set: run "make dist-check"`)
	}
	return release{checkout: root, dir: filepath.Join(root, "dist"), version: version}
}

// name replaces the V in a file name with the version.
func (r release) name(pattern string) string { return strings.Replace(pattern, "V", r.version, 1) }

// output runs a command in dir on this host. env is added to its environment.
func output(t *testing.T, dir string, env []string, command ...string) string {
	t.Helper()
	c := exec.Command(command[0], command[1:]...)
	c.Dir, c.Env = dir, append(os.Environ(), env...)
	var stderr bytes.Buffer
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s%s", strings.Join(command, " "), err, out, &stderr)
	}
	return string(out)
}

func contains(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("want %q in:\n%s", text, got)
		}
	}
}

func TestDistFiles(t *testing.T) {
	r := findRelease(t)
	var want []string
	for _, pattern := range []string{
		"install.sh", "troupe-V.aarch64.rpm", "troupe-V.x86_64.rpm", "troupe_V_amd64.deb", "troupe_V_arm64.deb",
		"troupe_V_linux_amd64.tar.gz", "troupe_V_linux_arm64.tar.gz", "troupe-image_V_linux_amd64.tar", "troupe-image_V_linux_arm64.tar",
		"troupe-cli_V_darwin_amd64.tar.gz", "troupe-cli_V_darwin_arm64.tar.gz", "troupe-cli_V_windows_amd64.zip",
		"troupe_V_linux_amd64.cdx.json", "troupe_V_linux_arm64.cdx.json",
		"troupe-cli_V_darwin_amd64.cdx.json", "troupe-cli_V_darwin_arm64.cdx.json", "troupe-cli_V_windows_amd64.cdx.json",
	} {
		want = append(want, r.name(pattern)+": OK")
	}
	got := strings.Split(strings.TrimSpace(output(t, r.dir, []string{"LC_ALL=C"}, "sha256sum", "--check", "SHA256SUMS")), "\n")
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("SHA256SUMS verifies %q, want %q", got, want)
	}

	// In deb and rpm versions, "~" marks a prerelease.
	version := strings.ReplaceAll(r.version, "-", "~")
	for arch, rpmArch := range map[string]string{"amd64": "x86_64", "arm64": "aarch64"} {
		contains(t, output(t, r.dir, nil, "dpkg-deb", "--field", r.name("troupe_V_"+arch+".deb")), "Version: "+version+"\n", "Architecture: "+arch+"\n")
		contains(t, output(t, r.dir, nil, "rpm", "-qp", "--queryformat", "%{VERSION} %{ARCH}\n", "--requires", r.name("troupe-V."+rpmArch+".rpm")),
			version+" "+rpmArch, "(runc or containerd.io)")
	}
	for arch, cpu := range map[string]macho.Cpu{"amd64": macho.CpuAmd64, "arm64": macho.CpuArm64} {
		name := r.name("troupe-cli_V_darwin_" + arch)
		program, err := macho.NewFile(strings.NewReader(output(t, r.dir, nil, "tar", "-xzOf", name+".tar.gz", name+"/bin/troupe")))
		if err != nil || program.Cpu != cpu {
			t.Errorf("%s holds no macOS program for %s: %v", name, arch, err)
		}
	}
	name := r.name("troupe-cli_V_windows_amd64")
	archive, err := zip.OpenReader(filepath.Join(r.dir, name+".zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	exe, err := fs.ReadFile(archive, name+"/bin/troupe.exe")
	if err != nil {
		t.Fatal(err)
	}
	if program, err := pe.NewFile(bytes.NewReader(exe)); err != nil || program.Machine != pe.IMAGE_FILE_MACHINE_AMD64 {
		t.Errorf("%s holds no Windows program for amd64: %v", name, err)
	}
}

// bootWith boots a machine that has these files in /media. A machine is a host in its own namespaces, with systemd
// (package_test.go). Its /media is m.dir/media for the test.
func bootWith(t *testing.T, files ...string) *machine {
	t.Helper()
	m := newMachine(t)
	m.boot()
	if len(files) > 0 {
		output(t, "", nil, slices.Concat([]string{"cp", "-rLt", filepath.Join(m.dir, "media")}, files)...)
	}
	return m
}

func (m *machine) shell(script string) string {
	m.t.Helper()
	return m.run("sh", "-euc", script)
}

func (m *machine) expectFailure(script, want string) {
	m.t.Helper()
	if out, err := m.try("sh", "-euc", script); err == nil || !strings.Contains(out, want) {
		m.t.Errorf("%s: want a failure with %q, got %v: %s", script, want, err, out)
	}
}

// runPod starts a pod on a node and returns the process ID of its container.
func (m *machine) runPod() string {
	m.t.Helper()
	m.shell(`troupe image load /media/busybox.tar
troupe run p --image busybox --image-pull-policy Never --overrides '{"spec": {"terminationGracePeriodSeconds": 1}}' -- sleep 54321`)
	return m.podProcess()
}

func (m *machine) podProcess() (pid string) {
	m.t.Helper()
	lab.Eventually(m.t, e2e.Timeout, "the pod's container runs", func() (err error) {
		pid, err = m.try("pgrep", "-xf", "sleep 54321")
		return err
	})
	return pid
}

// TestDistOnHosts takes one node through the archive, the deb and the rpm, and adds a second
// node with the command from "troupe token create".
func TestDistOnHosts(t *testing.T) {
	r := findRelease(t)
	server, fresh := bootWith(t, r.dir, lab.Image(t, "busybox")), bootWith(t)
	output(t, "", nil, "ip", "link", "add", "lan", "netns", server.init, "type", "veth", "peer", "name", "lan", "netns", fresh.init)
	server.shell("ip address add 192.0.2.1/24 dev lan; ip link set lan up")
	fresh.shell("ip address add 192.0.2.2/24 dev lan; ip link set lan up")
	versions := []string{"Client: troupe v" + r.version + ",", "Agent:  troupe v" + r.version + ","}
	step := func(name string, f func(t *testing.T)) {
		passed := t.Run(name, func(sub *testing.T) {
			server.t, fresh.t = sub, sub
			defer func() { server.t, fresh.t = t, t }()
			f(sub)
		})
		if !passed {
			t.FailNow()
		}
	}

	step("install.sh installs and upgrades", func(t *testing.T) {
		server.run("/media/dist/install.sh")
		server.waitServiceState("inactive")
		server.shell("printf 'name: n1\nadvertise: 192.0.2.1\n' >>/etc/troupe/agent.yaml; troupe up --detach; systemctl is-enabled troupe")
		server.waitServiceState("active")
		contains(t, server.run("troupe", "version"), versions...)
		container, agent := server.runPod(), server.agentPID()
		server.run("/media/dist/install.sh")
		if server.agentPID() == agent || server.podProcess() != container {
			t.Error("an upgrade must restart the agent and keep the container")
		}
		server.expectFailure(r.name("dpkg -i /media/dist/troupe_V_amd64.deb"), "install.sh has installed Troupe")
	})

	step("a fresh host joins with one command", func(t *testing.T) {
		// The host lacks one dependency, which apt finds in a local repository.
		output(t, filepath.Join(fresh.dir, "media"), nil, "sh", "-euc", `apt-get -qq download nftables; mv nftables_*.deb n.deb
{ dpkg-deb --field n.deb; echo "Filename: ./n.deb"; echo "Size: $(stat -c %s n.deb)"; echo "SHA256: $(sha256sum n.deb | cut -c-64)"; } >Packages`)
		fresh.shell(`rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*; echo 'deb [trusted=yes] file:/media ./' >/etc/apt/sources.list
apt-get -qq -y remove nftables`)
		printed := server.run("troupe", "token", "create", "--role", "node")
		t.Log(printed)
		token, command := printed[strings.LastIndex(printed, "\n")+1:], installCommand.FindStringSubmatch(printed)
		if command == nil || !strings.HasPrefix(token, "troupe_node_") {
			t.Fatal("want the install command, and the token as the last line")
		}
		join := command[0] + " -s -- --name n2 --advertise 192.0.2.2"
		out := fresh.shell(join)
		t.Log(out)
		contains(t, out, "installing nftables", "node n2 is Ready")
		fresh.waitServiceState("active")
		fresh.run("systemctl", "is-enabled", "troupe")
		server.run("troupe", "wait", "--for=condition=Ready", "node/n2", "--timeout=2m")
		// A join token works only once.
		fresh.expectFailure(join, "the join token is not valid")
		for _, m := range []*machine{server, fresh} {
			if strings.Contains(m.run("journalctl", "--no-pager"), token) {
				t.Error("the token is in the log")
			}
		}
		server.run("troupe", "cordon", "n2")
	})

	step("the CLI without Linux code manages the cluster", func(t *testing.T) {
		buildLaptopCLI(t, r.checkout, filepath.Join(fresh.dir, "media", "laptop"))
		fresh.expectFailure("/media/laptop get nodes", "no cluster is configured")
		fresh.expectFailure("/media/laptop up --detach", `"troupe up" works only on Linux`)
		fresh.expectFailure("/media/laptop leave", "specify the node to remove")
		server.shell("troupe kubeconfig >/media/kubeconfig")
		output(t, "", nil, "cp", filepath.Join(server.dir, "media", "kubeconfig"), filepath.Join(fresh.dir, "media"))
		contains(t, fresh.shell("export KUBECONFIG=/media/kubeconfig; /media/laptop exec p -- echo in the pod; /media/laptop members; /media/laptop token create --role node"),
			"in the pod", "n1 leads", "https://192.0.2.1:")
	})

	const emulated = "qemu-aarch64-static /media/arm64/bin/"
	step("the arm64 programs run under emulation", func(t *testing.T) {
		server.shell(r.name("mkdir /media/arm64; tar -xzf /media/dist/troupe_V_linux_arm64.tar.gz -C /media/arm64 --strip-components 1"))
		contains(t, server.shell(emulated+"troupe version"), versions...)
		contains(t, server.shell(emulated+"troupe exec p -- echo in the pod"), "in the pod")
		for _, program := range deploy.Programs() {
			out, _ := server.try("sh", "-c", "timeout 120 "+emulated+program+" --help") // helpers exit with an error
			if strings.Contains(out, "qemu") || strings.Contains(out, "goroutine ") || !strings.Contains(strings.ToLower(out), "usage") && !strings.Contains(out, program) {
				t.Errorf("%s --help: %s", program, out)
			}
		}
	})

	step("uninstalling keeps the data", func(t *testing.T) {
		server.run("/usr/local/lib/troupe/install.sh", "--uninstall")
		server.expectNoProcess("sleep 54321")
		if left := server.shell("find /usr/local/bin /usr/local/lib /usr/local/share /etc/systemd -iname '*troupe*'"); left != "" {
			t.Errorf("left behind: %s", left)
		}
		contains(t, server.shell(emulated+"trouped --check-data --config /etc/troupe/agent.yaml"), `"refused":false`)
	})

	// For a node that a package manager owns, "troupe upgrade" reads only the list of a release's files.
	server.shell("mkdir /media/next; sed 's/" + r.version + "/9.0.0/' /media/dist/SHA256SUMS >/media/next/SHA256SUMS")

	step("the deb takes over", func(t *testing.T) {
		server.run("dpkg", "--force-confold", "-i", r.name("/media/dist/troupe_V_amd64.deb"))
		server.waitServiceState("active")
		contains(t, server.run("troupe", "version"), versions...)
		server.podProcess()
		server.expectFailure("/media/dist/install.sh", "installed as a package")
		server.expectFailure("troupe upgrade /media/next", "n1: apt owns it: copy /media/next/troupe_9.0.0_amd64.deb to the node, and run there: apt install ./troupe_9.0.0_amd64.deb")
		server.run("dpkg", "--remove", "troupe")
	})

	step("the rpm takes over", func(t *testing.T) {
		rpm := r.name("/media/dist/troupe-V.x86_64.rpm")
		server.run("systemctl", "unmask", "troupe")
		server.run("rpm", "--install", "--nodeps", rpm) // dpkg has installed the dependencies
		server.waitServiceState("active")
		contains(t, server.run("troupe", "version"), versions...)
		server.podProcess()
		server.expectFailure("troupe upgrade /media/next", "dnf install ./troupe-9.0.0.x86_64.rpm")
		server.run("rpm", "--erase", "troupe")
		server.expectNoProcess("sleep 54321")
		server.waitServiceState("inactive")
	})
}

// TestDistGoInstall installs the checkout's last commit as a module from a local git URL.
func TestDistGoInstall(t *testing.T) {
	const module = "github.com/troupe-sh/troupe"
	r, m := findRelease(t), bootWith(t, lab.Image(t, "busybox"))
	commit := strings.TrimSpace(output(t, r.checkout, nil, "git", "rev-parse", "HEAD"))
	output(t, m.dir, []string{
		"GOBIN=" + filepath.Join(m.dir, "media", "bin"), "GOPRIVATE=" + module,
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + r.checkout + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + module,
	}, "go", "install", module+"/cmd/...@"+commit)
	for _, program := range deploy.Programs() {
		m.run("cp", "/media/bin/"+program, "/usr/local/bin/")
	}
	m.run("troupe", "up", "--detach")
	m.runPod()
	contains(t, m.run("troupe", "version"), commit[:12])
}
