package main

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// userChecks need a store of their own, because they turn authentication on. Its endpoint is https://, and
// SSL_CERT_FILE names its CA.
var userChecks = []check{
	{"users_have_the_rights_of_their_roles", rightsOfRoles},
	{"users_keep_their_watch_across_auth_enable", watchAcrossAuthEnable},
	// Not true of etcd, which never checks a running watch again.
	{"revoked_role_ends_its_watch_and_no_other", revokedRole},
}

const password = "one for all users"

func (s *scope) login(user, secret string) (*clientv3.Client, error) {
	c, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{s.endpoint},
		Username:    user,
		Password:    secret,
		DialTimeout: 20 * time.Second,
		Logger:      zap.NewNop(),
	})
	if err == nil {
		s.atEnd(func() { c.Close() })
	}
	return c, err
}

// addReader adds a user who may read these keys. Each has a role of the same name as the key.
func (s *scope) addReader(keys ...string) string {
	user := s.key("reader")
	must(s.UserAdd(s.ctx, user, password))
	for _, key := range keys {
		must(s.RoleAdd(s.ctx, key))
		must(s.RoleGrantPermission(s.ctx, key, key, "", clientv3.PermissionType(clientv3.PermRead)))
		must(s.UserGrantRole(s.ctx, user, key))
	}
	return user
}

// enableAuth turns authentication on until the check ends. The scope's own client is root from now on.
func (s *scope) enableAuth() {
	if _, err := s.UserAdd(s.ctx, "root", password); !errors.Is(err, rpctypes.ErrUserAlreadyExist) {
		ok(err)
	}
	must(s.UserGrantRole(s.ctx, "root", "root"))
	must(s.AuthEnable(s.ctx))
	s.Client = must(s.login("root", password))
	s.atEnd(func() { s.AuthDisable(s.ctx) })
}

// watchAs returns when the server has created the watch.
func (s *scope) watchAs(c *clientv3.Client, key string) clientv3.WatchChan {
	ch := c.Watch(s.ctx, key, clientv3.WithCreatedNotify())
	created := <-ch
	expect(created.Created, "the watch of %s is not created: %v", key, created.Err())
	return ch
}

// putNumbers writes the numbers in [from, to) to a key, and returns the events that a watch must see.
func (s *scope) putNumbers(name string, from, to int) (events []string) {
	for number := from; number < to; number++ {
		s.put(s.key(name), fmt.Sprint(number))
		events = append(events, fmt.Sprintf("put %s %d", name, number))
	}
	return events
}

func rightsOfRoles(s *scope) {
	refused := func(what string, err, want error) {
		expect(errors.Is(err, want), "%s: got %v, want %v", what, err, want)
	}
	user := s.addReader(s.key("a"))
	s.enableAuth()
	s.put(s.key("a"), "1")
	reader := must(s.login(user, password))
	same("value", string(must(reader.Get(s.ctx, s.key("a"))).Kvs[0].Value), "1")
	_, err := reader.Put(s.ctx, s.key("a"), "2")
	refused("a put", err, rpctypes.ErrPermissionDenied)
	_, err = reader.Get(s.ctx, s.key("b"))
	refused("a get of another key", err, rpctypes.ErrPermissionDenied)
	_, err = s.dial(s.endpoint).Get(s.ctx, s.key("a"))
	refused("a get without a user", err, rpctypes.ErrUserEmpty)
	_, err = s.login(user, "wrong")
	refused("a wrong password", err, rpctypes.ErrAuthFailed)
}

// The client has no token while authentication is off, so its stream has none.
func watchAcrossAuthEnable(s *scope) {
	user := s.addReader(s.key("a"))
	ch := s.watchAs(must(s.login(user, password)), s.key("a"))
	before := s.putNumbers("a", 0, 50)
	s.enableAuth()
	s.sees(ch, append(before, s.putNumbers("a", 50, 100)...)...)
}

// Both watches share one stream. The puts go on while the client opens it again.
func revokedRole(s *scope) {
	user := s.addReader(s.key("lost"), s.key("kept"))
	s.enableAuth()
	reader := must(s.login(user, password))
	lost, kept := s.watchAs(reader, s.key("lost")), s.watchAs(reader, s.key("kept"))
	s.sees(lost, s.putNumbers("lost", 0, 1)...)
	before := s.putNumbers("kept", 0, 50)

	must(s.UserRevokeRole(s.ctx, user, s.key("lost")))
	s.put(s.key("lost"), "after the revocation")
	s.sees(kept, append(before, s.putNumbers("kept", 50, 100)...)...)

	var reason error
	for response := range lost {
		same("events after the revocation", len(response.Events), 0)
		reason = response.Err()
	}
	expect(s.ctx.Err() == nil, "the watch outlives its right")
	same("why the watch ended", fmt.Sprint(reason), rpctypes.ErrGRPCPermissionDenied.Error())
	s.sees(kept, s.putNumbers("kept", 100, 101)...)
}
