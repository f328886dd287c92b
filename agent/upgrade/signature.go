package upgrade

import (
	"runtime"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/deploy/signature"
	"github.com/troupe-sh/troupe/messages"
)

// authenticate verifies that a release key has signed the checksum as that of an archive for this node.
// Without a key file, it accepts any checksum. It reads the file each time, so a rotation needs no restart.
func (s *Service) authenticate(checksum string, signed *messages.SignedChecksums) (installation.Archive, error) {
	if s.ReleaseKey == "" {
		return installation.Archive{Checksum: checksum}, nil
	}
	refuse := func(format string, args ...any) (installation.Archive, error) {
		return installation.Archive{}, status.Errorf(codes.FailedPrecondition, format, args...)
	}
	keys, err := signature.LoadKeys(s.ReleaseKey)
	if err != nil {
		return refuse("--release-key: %v", err)
	}
	if signed == nil {
		return refuse("the node has --release-key, but the client sent no signature: use a CLI that is as new as the node")
	}
	if err := keys.Verify(signed.GetChecksums(), signed.GetSignature()); err != nil {
		return refuse("%v", err)
	}
	for _, e := range signature.Entries(signed.GetChecksums()) {
		if e.Checksum == checksum && e.Architecture == runtime.GOARCH {
			return installation.Archive{Checksum: checksum, Name: e.File}, nil
		}
	}
	return refuse("the signed %s does not list this archive for linux/%s: copy or download the release again", signature.ChecksumsFile, runtime.GOARCH)
}

// releaseKeys describes what authenticate requires, or returns nil if it requires nothing.
func (s *Service) releaseKeys() *messages.ReleaseKeys {
	if s.ReleaseKey == "" {
		return nil
	}
	keys, err := signature.LoadKeys(s.ReleaseKey)
	if err != nil {
		return &messages.ReleaseKeys{Problem: err.Error()}
	}
	return &messages.ReleaseKeys{Keys: keys.Strings()}
}
