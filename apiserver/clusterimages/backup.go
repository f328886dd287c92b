package clusterimages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
)

// catalogFile lists the images of a backup. Each other file is a blob, named by the hexadecimal
// part of its digest.
const catalogFile = "catalog.json"

// Used returns the cluster images that are in use.
func (s *Service) Used() ([]imagecatalog.Entry, error) {
	catalog, _ := s.readCatalog()
	if len(catalog.Images) == 0 {
		return nil, nil
	}
	inUse, err := s.inUseFunc()
	if err != nil {
		return nil, err
	}
	return catalog.Without(func(e imagecatalog.Entry) bool { return !inUse(e) }).Images, nil
}

// Export writes images to dir, and returns those that are complete. The error names the others.
// It calls checkFreeSpace with the size of each blob before it writes the blob.
func (s *Service) Export(ctx context.Context, entries []imagecatalog.Entry, dir string, checkFreeSpace func(int64) error) (exported []imagecatalog.Entry, incomplete error) {
	for _, e := range entries {
		// FetchCopy gets the blobs that this server lacks, and protects all from garbage collection while export runs.
		export := func() error { return s.exportImage(ctx, e, dir, checkFreeSpace) }
		if err := s.config.Store.FetchCopy(ctx, e, s.peerGroups(), nil, export); err != nil {
			incomplete = errors.Join(incomplete, fmt.Errorf("image %s: %w", e.Name, err))
			continue
		}
		exported = append(exported, e)
	}
	text, err := json.Marshal(imagecatalog.Catalog{Images: exported})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, catalogFile), text, 0o600)
	}
	if err != nil {
		return nil, err
	}
	return exported, incomplete
}

func (s *Service) exportImage(ctx context.Context, e imagecatalog.Entry, dir string, checkFreeSpace func(int64) error) error {
	if err := s.exportBlob(ctx, e, e.Manifest, dir, checkFreeSpace); err != nil {
		return err
	}
	var m ocispec.Manifest
	raw, err := os.ReadFile(filepath.Join(dir, e.Manifest.Encoded()))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(raw, &m); err != nil {
		return err
	}
	for _, d := range append(m.Layers, m.Config) {
		if err := s.exportBlob(ctx, e, d.Digest, dir, checkFreeSpace); err != nil {
			return err
		}
	}
	return nil
}

func (s *Service) exportBlob(ctx context.Context, e imagecatalog.Entry, d digest.Digest, dir string, checkFreeSpace func(int64) error) error {
	blob, err := s.config.Store.ClusterBlob(ctx, e.Manifest, func(other digest.Digest) bool { return other == d })
	if err != nil {
		return err
	}
	defer blob.Close()
	file := filepath.Join(dir, d.Encoded())
	if _, err := os.Stat(file); err == nil { // another image has the same layer
		return nil
	}
	if err := checkFreeSpace(blob.Size()); err != nil {
		return err
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	verifier := d.Verifier()
	_, err = io.CopyBuffer(io.MultiWriter(f, verifier), io.NewSectionReader(blob, 0, blob.Size()), make([]byte, 1<<20))
	err = errors.Join(err, f.Close())
	if err == nil && !verifier.Verified() {
		err = fmt.Errorf(`blob %s is damaged on node %s: repair it there with "troupe image load"`, d, s.config.Node)
	}
	if err != nil {
		return errors.Join(err, os.Remove(file))
	}
	return nil
}

// Import makes cluster images of what Export wrote, and returns their names. It moves no tag: an
// image whose tag refers to another image by now is listed under its digest.
func (s *Service) Import(ctx context.Context, files fs.FS) (names []string, err error) {
	text, err := fs.ReadFile(files, catalogFile)
	if err != nil {
		return nil, err
	}
	saved, err := imagecatalog.Parse(string(text))
	if err != nil {
		return nil, fmt.Errorf("the backup's %s is invalid: %w", catalogFile, errors.Unwrap(err))
	}
	// Announce that the store has new images, even if a later one fails to import.
	defer s.config.Loaded()
	for _, e := range saved.Images {
		catalog, _ := s.readCatalog()
		if listed, ok := catalog.Get(e.Name, e.Arch); ok && listed.Manifest != e.Manifest {
			e = e.Untagged()
		}
		// e keeps its time, so that it does not displace a newer image of its repository.
		publish := func() error { return s.publishAndName(ctx, []imagecatalog.Entry{e}, administrator) }
		if err := s.config.Store.ImportCopy(ctx, e, files, publish); err != nil {
			return nil, fmt.Errorf("image %s: %w", e.Name, err)
		}
		names = append(names, e.Name)
	}
	return slices.Compact(names), nil // a name has one entry per architecture
}
