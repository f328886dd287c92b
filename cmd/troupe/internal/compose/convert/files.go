package convert

import (
	"cmp"
	"path"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// FilesSuffix names the Secret with a service's secrets, configs and copied files. Configs are not in a ConfigMap,
// because they often contain passwords.
const FilesSuffix = "-files"

const (
	readable   = 0o444
	executable = 0o555
)

// setFiles mounts the secrets and configs, and adds the Secret with all files. It follows the steps that add to s.files.
func (s *service) setFiles() {
	for _, use := range s.config.Secrets {
		use.Target = cmp.Or(use.Target, use.Source)
		if !path.IsAbs(use.Target) {
			use.Target = path.Join("/run/secrets", use.Target)
		}
		s.mountDefinedFile("secrets", types.FileReferenceConfig(use), types.FileObjectConfig(s.project.Secrets[use.Source]))
	}
	for _, use := range s.config.Configs {
		use.Target = cmp.Or(use.Target, use.Source)
		s.mountDefinedFile("configs", types.FileReferenceConfig(use), types.FileObjectConfig(s.project.Configs[use.Source]))
	}
	size := 0
	for _, content := range s.files {
		size += len(content)
	}
	if size > corev1.MaxSecretSize {
		s.failf("volumes", "the service's copied files, configs and secrets exceed 1 MiB; mount the directory of the largest instead")
	}
	if len(s.files) > 0 {
		s.addSecret(FilesSuffix, s.files)
	}
}

// mountDefinedFile mounts an entry of the top-level key "secrets" or "configs".
func (s *service) mountDefinedFile(key string, use types.FileReferenceConfig, file types.FileObjectConfig) {
	var mode *int32
	if use.Mode != nil {
		mode = new(int32(*use.Mode & 0o777))
	}
	if cmp.Or(use.UID, "0") != "0" || cmp.Or(use.GID, "0") != "0" { // for a node that cannot set the owner
		mode = new(ptr.Deref(mode, 0) | readable)
	}
	s.setFileOwner(key, use, file.File)
	_, variableIsSet := s.project.Environment[file.Environment]
	switch {
	case bool(file.External):
		items := []corev1.KeyToPath{{Key: file.Name, Path: file.Name, Mode: mode}}
		var source corev1.VolumeSource
		if key == "secrets" {
			source.Secret = &corev1.SecretVolumeSource{SecretName: s.useExternal("Secret", file.Name), Items: items}
		} else {
			source.ConfigMap = &corev1.ConfigMapVolumeSource{Items: items}
			source.ConfigMap.Name = s.useExternal("ConfigMap", file.Name)
		}
		s.attachFile(use.Target, source, file.Name)
	case file.File != "":
		s.mountLocalFile(key, file.File, use.Target, mode)
	case file.Environment != "" && file.Content == "" && !variableIsSet:
		s.failf(key, "%q needs the variable %s; set it, for example in .env", use.Source, file.Environment)
	default:
		s.mountContent(use.Target, []byte(file.Content), ptr.Deref(mode, readable))
	}
}

// mountLocalFile mounts a copy of a file. The copy belongs to root, so by default all users can read it.
func (s *service) mountLocalFile(key, source, target string, mode *int32) {
	info, err := s.options.Files.Stat(source)
	if err == nil && (!info.Mode().IsRegular() || info.Size() > corev1.MaxSecretSize) {
		s.failf(key, "%s is not a regular file of at most 1 MiB; mount its directory in volumes", source)
		return
	}
	var content []byte
	if err == nil {
		content, err = s.options.Files.ReadFile(source)
	}
	if err != nil {
		s.failf(key, "%v; create the file, or correct its path or permissions", err)
		return
	}
	if mode == nil && info.Mode()&0o111 != 0 {
		mode = new(int32(executable))
	}
	// Docker ignores the mode of a file from the host, so one that all users can read must stay that way.
	if mode != nil && info.Mode()&readable == readable {
		mode = new(*mode | readable)
	}
	s.mountContent(target, content, ptr.Deref(mode, readable))
}

func (s *service) mountContent(target string, content []byte, mode int32) {
	key := uniqueName(target)
	s.files[key] = content
	secret := &corev1.SecretVolumeSource{SecretName: s.name + FilesSuffix, Items: []corev1.KeyToPath{{Key: key, Path: key, Mode: &mode}}}
	s.attachFile(target, corev1.VolumeSource{Secret: secret}, key)
}

func (s *service) attachFile(target string, source corev1.VolumeSource, name string) {
	attached := s.attach(target, source)
	attached.SubPath = name
	attached.ReadOnly = true
}
