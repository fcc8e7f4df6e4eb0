package main

import (
	"errors"
	"io/fs"
	"path"
	"path/filepath"

	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/filesys"
)

func buildOverlay(parent conversation, dir string) (response, error) {
	options := krusty.MakeDefaultOptions()
	options.LoadRestrictions = types.LoadRestrictionsNone // as in Flux; the caller confines paths to the repository
	files := &callerFiles{FileSystem: filesys.MakeFsInMemory(), parent: parent, known: map[string]pathInfo{}}
	resources, err := krusty.MakeKustomizer(options).Run(files, dir)
	if err != nil {
		return response{}, err
	}
	text, err := resources.AsYaml()
	return response{Outputs: map[string]string{"": string(text)}}, err
}

// callerFiles reads through the caller. Its other methods, which a build does not use, see an empty file system.
type callerFiles struct {
	filesys.FileSystem
	parent conversation
	known  map[string]pathInfo
}

func (f *callerFiles) stat(name string) (pathInfo, error) {
	name = path.Join("/", filepath.ToSlash(name))
	info, ok := f.known[name]
	if !ok {
		err := f.parent.out.Encode(response{Path: name})
		if err == nil {
			err = f.parent.in.Decode(&info)
		}
		if err != nil {
			fail("ask for %s: %v", name, err)
		}
		f.known[name] = info
	}
	switch {
	case info.Missing:
		return info, &fs.PathError{Op: "read", Path: name, Err: fs.ErrNotExist}
	case info.Error != "":
		return info, errors.New(info.Error)
	}
	return info, nil
}

func (f *callerFiles) Exists(name string) bool {
	_, err := f.stat(name)
	return err == nil
}

func (f *callerFiles) IsDir(name string) bool {
	info, _ := f.stat(name)
	return info.IsDir
}

func (f *callerFiles) ReadFile(name string) ([]byte, error) {
	info, err := f.stat(name)
	if info.IsDir {
		err = errors.New("'" + name + "' must resolve to a file")
	}
	return info.Data, err
}

func (f *callerFiles) CleanedAbs(name string) (filesys.ConfirmedDir, string, error) {
	info, err := f.stat(name)
	name = filepath.Clean(name)
	if info.IsDir {
		return filesys.ConfirmedDir(name), "", nil
	}
	return filesys.ConfirmedDir(filepath.Dir(name)), filepath.Base(name), err
}
