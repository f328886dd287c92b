package convert

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// mountVolume mounts a named or anonymous volume.
func (s *service) mountVolume(m mount) {
	if m.Source == "" {
		s.mountAnonymous(m)
		return
	}
	volume := s.project.Volumes[m.Source]
	report := s.about("volume", m.Source)
	own := readSettings(report, volume.Extensions, storageKeys)
	options := volume.DriverOpts
	switch {
	case bool(volume.External):
		if s.expectsCopies(m) {
			report.warnf("external", "gets no backup or standby copy from x-troupe; annotate its PVC")
		}
		s.mountFilled(m, pvcSource(s.useExternal("PersistentVolumeClaim", volume.Name)))
	case volume.Driver != "" && volume.Driver != "local":
		report.failf("driver", "Docker's volume plugins are not supported; %s", useExternalPVC)
	case !hasDriverOptions(volume):
		// The namespace replaces the prefix that Docker gives a volume without a "name".
		name, isScoped := strings.CutPrefix(volume.Name, s.project.Name+"_")
		if !isScoped {
			report.warnf("name", `other projects do not share the PVC %q; to share it, run them with "-n %s" and declare it external there`, Name(name), s.plan.Namespace)
		}
		s.mountFilled(m, s.usePVC(report, Name(name), own))
		s.pvcs[Name(name)].volumeKey = m.Source
		return
	case s.boundDirectory(volume) != "":
		report.warnf("driver_opts", "is treated as a bind mount, which does not get the image's files")
		m.Source = s.boundDirectory(volume)
		m.volumeSchedule = own.storage[backupKey]
		delete(own.storage, backupKey)
		s.mountBind(m)
	case options["type"] == "tmpfs":
		report.warnf("driver_opts", "each container gets a tmpfs of its own; to share files, remove the key")
		s.mountTmpfs(m.Target, options["o"])
	case options["type"] == "nfs", options["type"] == "nfs4":
		if s.expectsCopies(m) {
			report.warnf("driver_opts", "gets no backup or standby copy from x-troupe; back it up on the NFS server")
		}
		s.attachData(m, nfsSource(report, options), "")
	default:
		report.failf("driver_opts", "only bind, nfs and tmpfs mounts are supported; %s", useExternalPVC)
	}
	if len(own.storage) > 0 {
		report.failf(extensionKey, "does not apply to a volume with external or driver_opts; remove it, and annotate the PVC if there is one")
	}
}

// mountAnonymous gives the volume a PVC, because Docker Compose keeps it when it re-creates a container.
func (s *service) mountAnonymous(m mount) {
	if owner := s.project.Services[m.owner]; owner.GetScale() > 1 {
		s.warnf("volumes", "%s starts empty in each new replica; use a named volume to keep and share it", m.Target)
		s.attach(m.Target, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
		return
	}
	s.mountFilled(m, s.usePVC(s.about("service", m.owner), uniqueName(m.owner+m.Target), settings{}))
}

// mountFilled mounts a PVC that, while it is empty, gets the image's files and owner.
func (s *service) mountFilled(m mount, source corev1.VolumeSource) {
	attached := s.attachData(m, source, "")
	annotations := s.pod.Annotations
	wanted := !m.volumeOptions().NoCopy && attached.SubPath == ""
	if wanted && !dockercompat.Fills(annotations, attached.Name) {
		annotations[dockercompat.FillAnnotation] = strings.TrimPrefix(annotations[dockercompat.FillAnnotation]+","+attached.Name, ",")
	}
}

// hasDriverOptions ignores empty options, which come from optional variables.
func hasDriverOptions(volume types.VolumeConfig) bool {
	return cmp.Or(slices.Collect(maps.Values(volume.DriverOpts))...) != ""
}

// boundDirectory returns the host directory of a volume with the mount option "bind", or "".
func (c *converter) boundDirectory(volume types.VolumeConfig) string {
	options := strings.Split(volume.DriverOpts["o"], ",")
	isBind := slices.Contains(options, "bind") || slices.Contains(options, "rbind")
	if device := volume.DriverOpts["device"]; isBind && device != "" {
		return c.absolute(device)
	}
	return ""
}

func nfsSource(report reporter, options types.Options) corev1.VolumeSource {
	server, directory, found := strings.Cut(options["device"], ":/")
	nfs := &corev1.NFSVolumeSource{Server: server, Path: "/" + directory}
	for option := range strings.SplitSeq(options["o"], ",") {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "", "rw":
		case "addr":
			nfs.Server = value
		case "ro":
			nfs.ReadOnly = true
		default:
			report.warnf("driver_opts", "the NFS option %s is ignored; if you need it, %s", option, useExternalPVC)
		}
	}
	if !found || nfs.Server == "" {
		report.failf("driver_opts", `names no NFS export; set "o: addr=SERVER" and "device: :/PATH"`)
	}
	return corev1.VolumeSource{NFS: nfs}
}
