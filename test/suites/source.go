package main

import (
	"go/build"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// A testFunc is a test, a fuzz test or an example.
type testFunc struct{ file, name string }

// moduleDirs returns the directories that can hold a package of the module in the current directory.
func moduleDirs() (dirs []string, err error) {
	err = filepath.WalkDir(".", func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() || dir == "." {
			return err
		}
		name := entry.Name()
		ignoredByGo := name == "testdata" || name[0] == '.' || name[0] == '_'
		buildOutput := dir == "bin" || dir == "dist"
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil || ignoredByGo || buildOutput {
			return fs.SkipDir
		}
		dirs = append(dirs, dir)
		return nil
	})
	return append(dirs, "."), err
}

// goFiles returns the Go files in dir that are compiled with the comma-separated build tags.
func goFiles(dir, tags string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	context := build.Default
	context.BuildTags = strings.Split(tags, ",")
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".go" {
			continue
		}
		if compiled, err := context.MatchFile(dir, entry.Name()); err != nil {
			return nil, err
		} else if compiled {
			files = append(files, filepath.Join(dir, entry.Name()))
		}
	}
	return files, nil
}

// testsIn returns the tests that the package in dir has with the build tags.
func testsIn(dir, tags string) (tests []testFunc, err error) {
	files, err := goFiles(dir, tags)
	if err != nil {
		return nil, err
	}
	return testsOf(files)
}

var testDeclaration = regexp.MustCompile(`\nfunc ((?:Test|Fuzz|Example)\w*)\(`)

func testsOf(files []string) (tests []testFunc, err error) {
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for _, match := range testDeclaration.FindAllSubmatch(source, -1) {
			if name := string(match[1]); name != "TestMain" {
				tests = append(tests, testFunc{file, name})
			}
		}
	}
	return tests, nil
}

var concurrency = regexp.MustCompile(`\n[ \t]+go \w|"sync(/atomic)?"|/errgroup"`)

// anyConcurrent reports whether one of the files starts goroutines or synchronizes them. Tests and
// generated messages do not count.
func anyConcurrent(files []string) (bool, error) {
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") || strings.HasSuffix(file, ".pb.go") {
			continue
		}
		if source, err := os.ReadFile(file); err != nil || concurrency.Match(source) {
			return err == nil, err
		}
	}
	return false, nil
}
