package cni

import (
	"bytes"
	"fmt"
	"os"
	"strings"

	"github.com/containernetworking/cni/pkg/invoke"
)

// Check returns an error if a plugin of the list cannot run. It omits IPAM, which a plugin may implement itself.
func (p *Plugins) Check(l List) error {
	for _, plugin := range l.plugins() {
		if err := CheckProgram(plugin.Network.Type, p.config.BinDirs); err != nil {
			return err
		}
	}
	return nil
}

// CheckProgram returns an error if a plugin is not in one of the directories, or cannot be executed.
func CheckProgram(name string, dirs []string) error {
	path, err := invoke.FindInPath(name, dirs)
	if err != nil {
		return fmt.Errorf("the CNI plugin %q is not in %s: install it, or set --cni-bin-dir", name, strings.Join(dirs, ":"))
	}
	return checkExecutable(path)
}

// checkExecutable finds the mistakes for which the kernel's error is misleading. A file that cannot be
// read is left to the call.
func checkExecutable(path string) error {
	if info, err := os.Stat(path); err == nil && info.Mode()&0o111 == 0 {
		return fmt.Errorf("the CNI plugin %s is not executable: run chmod +x on it", path)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()
	var start [256]byte // the kernel reads no more of an interpreter line
	n, _ := file.Read(start[:])
	line, _, _ := bytes.Cut(start[:n], []byte("\n"))
	if bytes.HasPrefix(line, []byte("#!")) && bytes.HasSuffix(line, []byte("\r")) {
		return fmt.Errorf("the CNI plugin %s is a script with Windows line endings (CRLF): convert them to LF", path)
	}
	return nil
}
