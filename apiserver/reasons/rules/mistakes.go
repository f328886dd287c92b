package rules

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file recognizes common mistakes in a container's start error or log. Each function named
// after a kind of mistake returns advice, or "" if it does not apply.

var (
	// runc looks for the executable before the container starts, and reports a failure as a start error.
	lookupError = regexp.MustCompile(`exec: "((?:[^"\\]|\\.)*)": .*?(executable file not found|no such file or directory|permission denied|is a directory)`)
	mountError  = regexp.MustCompile(`error mounting ".*" to rootfs at "([^"]*)".*(?:not|is) a directory`)
	// A failure of execve itself is the container's only output.
	execError = regexp.MustCompile(`\bexec (\S+|user process caused): (no such file or directory|exec format error)`)

	carriageReturn = regexp.MustCompile(`\\r['’]: |\^M: bad interpreter`)
	deniedBind     = regexp.MustCompile(`(?i)\b(bind|listen)\b.*permission denied|permission denied.*\bbind\b`)
	absolutePath   = regexp.MustCompile(`(?:^|[\s'"‘(=])(/[\w./-]+)`)
)

const convertLineEndings = "Windows line endings (CRLF): convert it to LF"

// explainMistake finds the mistake that a start error, a log or the output in cause points to. It
// quotes only the pod's spec and ConfigMaps, never the output.
func explainMistake(v view.View, cause *messages.Reason, p *corev1.Pod, c *corev1.Container, startError string, log []string) []rule.Finding {
	v = v.Optional()
	lines := append([]string{startError}, log...)
	for _, part := range cause.Parts {
		if phrase.IsLog(part) && (v.Purpose == view.Background || v.NeedLogs(api.KeyOf(p))) {
			lines = append(lines, part.Text)
		}
	}
	mistake := cmp.Or(startMistake(p, c, startError), crlfScript(v, p, c))
	for _, line := range slices.Backward(lines) {
		mistake = cmp.Or(mistake, execMistake(v, p, c, line), accessMistake(p, c, line), serviceLinkMistake(v, p, line))
	}
	if mistake == "" {
		return nil
	}
	return append(rule.Detail(cause, phrase.Plain("; "+mistake)), rule.Classify(cause, catalog.Explained)...)
}

func startMistake(p *corev1.Pod, c *corev1.Container, startError string) string {
	if match := mountError.FindStringSubmatch(startError); match != nil {
		switch m, _ := mountOf(p, c, match[1]); {
		case m == nil:
			return ""
		case m.SubPath == "" && m.SubPathExpr == "":
			return fmt.Sprintf("volume %s cannot be mounted at %s, because only one of them is a directory: to replace a single file, add a subPath", m.Name, m.MountPath)
		default:
			return fmt.Sprintf("the subPath of volume %s cannot be mounted at %s, because only one of them is a directory: check that the subPath exists, and that mountPath includes the file's name", m.Name, m.MountPath)
		}
	}
	match := lookupError.FindStringSubmatch(startError)
	if match == nil {
		return ""
	}
	file, failure := match[1], match[2]
	denied := failure == "permission denied"
	switch m, v := mountOf(p, c, file); {
	case denied && m != nil && isConfigVolume(v):
		return fmt.Sprintf("the command is not an executable file: check its path, and set defaultMode: 0755 on volume %s", m.Name)
	case denied || failure == "is a directory":
		return `the command is not an executable file: check its path, and run "chmod +x" on it`
	case strings.Contains(file, " "):
		return "the command and its arguments are in one string: make each a list item of its own"
	case strings.HasPrefix(file, "-"):
		return "an option is in the place of the program: begin command with the program's name"
	case m != nil:
		return fmt.Sprintf("volume %s lacks that file, and hides what the image has in %s: mount it elsewhere, or mount single files with subPath", m.Name, m.MountPath)
	}
	return "the container has no such program: check the command, the image, and that no volume hides the program's directory"
}

// crlfScript looks for carriage returns in the shell scripts that a container's command takes from ConfigMaps.
func crlfScript(v view.View, p *corev1.Pod, c *corev1.Container) string {
	const maxWords = 200 // each can take a search of a whole ConfigMap
	for i, word := range first(maxWords, strings.Fields(strings.Join(slices.Concat(c.Command, c.Args), " "))) {
		if (i == 0 || strings.HasSuffix(word, ".sh")) && strings.Contains(mountedText(v, p, c, word), "\r\n") {
			return "the script " + word + " has " + convertLineEndings
		}
	}
	return ""
}

func execMistake(v view.View, p *corev1.Pod, c *corev1.Container, line string) string {
	if carriageReturn.MatchString(line) {
		return "a script seems to have " + convertLineEndings
	}
	match := execError.FindStringSubmatch(line)
	if match == nil {
		return ""
	}
	file, failure := match[1], match[2]
	script := mountedText(v, p, c, file)
	first, _, _ := strings.Cut(script, "\n")
	interpreter, hasShebang := strings.CutPrefix(first, "#!")
	switch badFormat := failure == "exec format error"; {
	case badFormat && script != "" && !hasShebang:
		return "the script does not name its interpreter: begin it with a line such as #!/bin/sh"
	case badFormat:
		return "the program is for another CPU architecture, or is a script without a #! line: build the image for the node's architecture, or add the line"
	case strings.HasSuffix(first, "\r"):
		return "the script has " + convertLineEndings
	case hasShebang:
		return fmt.Sprintf("the image lacks the script's interpreter %.60q: change the #! line or the image", strings.TrimSpace(interpreter))
	}
	return "the program exists, but its interpreter or dynamic loader does not: check a script for Windows line endings (CRLF) and its #! line, and a binary for a C library that the image lacks"
}

func accessMistake(p *corev1.Pod, c *corev1.Container, line string) string {
	lower := strings.ToLower(line)
	readOnly := strings.Contains(lower, "read-only file system")
	if !readOnly && !strings.Contains(lower, "permission denied") {
		return ""
	}
	files := absolutePath.FindAllStringSubmatch(line, -1)
	if deniedBind.MatchString(line) && len(files) == 0 { // with a path, it can be a Unix socket
		return "it may be binding a privileged port: use a port from 1024, or run it as root with the capability NET_BIND_SERVICE"
	}
	var mount *corev1.VolumeMount
	var volume *corev1.Volume
	if len(files) > 0 {
		lastPath := files[len(files)-1][1] // the first can be the program that reports the error
		mount, volume = mountOf(p, c, lastPath)
	}
	switch {
	case readOnly && mount != nil && (mount.ReadOnly || isConfigVolume(volume)):
		return fmt.Sprintf("volume %s at %s is read-only: make the app write elsewhere, such as to an emptyDir", mount.Name, mount.MountPath)
	case readOnly && mount == nil && c.SecurityContext != nil && ptr.Deref(c.SecurityContext.ReadOnlyRootFilesystem, false):
		return "it has readOnlyRootFilesystem: mount an emptyDir where the app writes"
	case readOnly || mount == nil:
		return ""
	case isConfigVolume(volume):
		return fmt.Sprintf("it was denied access to volume %s: check the volume's defaultMode, which must be 0755 for a script, and the pod's fsGroup", mount.Name)
	case p.Annotations[dockercompat.FillAnnotation] != "": // the API rejects fsGroup for such a pod
		return fmt.Sprintf("it was denied access to volume %s: run the container as the files' owner, or change their owner", mount.Name)
	case volume.HostPath == nil && (p.Spec.SecurityContext == nil || p.Spec.SecurityContext.FSGroup == nil):
		return fmt.Sprintf("it was denied access to volume %s: set securityContext.fsGroup on the pod, or change the files' owner", mount.Name)
	}
	return fmt.Sprintf("it was denied access to volume %s: compare the files' owner and mode with the container's user", mount.Name)
}

// serviceLinkMistake recognizes the value of a variable such as REDIS_PORT, which a Service of that name sets to a URL.
func serviceLinkMistake(v view.View, p *corev1.Pod, line string) string {
	if !strings.Contains(line, "tcp://") || !ptr.Deref(p.Spec.EnableServiceLinks, true) {
		return ""
	}
	for _, svc := range view.AllOf[*corev1.Service](v, p.Namespace) {
		if svc.Spec.ClusterIP != "" && strings.Contains(line, "tcp://"+svc.Spec.ClusterIP+":") {
			return fmt.Sprintf("the Service %s sets the variable %s_PORT to a URL: if the app reads it, set it yourself, or set enableServiceLinks: false", svc.Name, strings.ToUpper(strings.ReplaceAll(svc.Name, "-", "_")))
		}
	}
	return ""
}

func isConfigVolume(v *corev1.Volume) bool {
	return v.ConfigMap != nil || v.Secret != nil || v.Projected != nil
}

func resolvePath(c *corev1.Container, file string) string {
	if strings.Contains(file, "/") && !path.IsAbs(file) {
		return path.Join(c.WorkingDir, file)
	}
	return path.Clean(file)
}

// mountOf returns the innermost mount that contains a file, and its volume, or nil for both.
func mountOf(p *corev1.Pod, c *corev1.Container, file string) (mount *corev1.VolumeMount, volume *corev1.Volume) {
	for i, m := range c.VolumeMounts {
		isDeeper := mount == nil || len(m.MountPath) > len(mount.MountPath)
		if v := graph.VolumeNamed(p, m.Name); v != nil && strings.HasPrefix(resolvePath(c, file)+"/", path.Clean(m.MountPath)+"/") && isDeeper {
			mount, volume = &c.VolumeMounts[i], v
		}
	}
	return mount, volume
}

// mountedText returns the contents of a file if it comes from a ConfigMap that the user can read.
func mountedText(v view.View, p *corev1.Pod, c *corev1.Container, file string) string {
	m, volume := mountOf(p, c, file)
	if m == nil || volume.ConfigMap == nil {
		return ""
	}
	key := api.Key{Resource: api.ConfigMaps, Namespace: p.Namespace, Name: volume.ConfigMap.Name}
	source := view.Get[*corev1.ConfigMap](v, key)
	if source == nil {
		return ""
	}
	// The file's path inside the volume is its key, unless items maps another key to that path.
	name := path.Join(".", m.SubPath, strings.TrimPrefix(resolvePath(c, file), path.Clean(m.MountPath)))
	if i := slices.IndexFunc(volume.ConfigMap.Items, func(item corev1.KeyToPath) bool { return item.Path == name }); i >= 0 {
		name = volume.ConfigMap.Items[i].Key
	}
	return source.Data[name]
}
