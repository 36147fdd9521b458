use futures_util::FutureExt;
use futures_util::future::join_all;

use super::*;
use crate::api::auth::throttle::{FREE_FAILURES, INTERVAL};

fn login(password: &str, hash: &Bytes) -> Login {
    let address = IpAddr::from([192, 0, 2, 1]);
    Login { user: "root".into(), address, password: password.into(), hash: Some(hash.clone()) }
}

async fn with_hash(password: &str) -> (Passwords, Bytes) {
    let passwords = Passwords::new(COST_MIN);
    let hash = passwords.hash(password.to_owned()).await.unwrap();
    (passwords, hash)
}

fn caller(passwords: &Passwords) -> Caller {
    Caller {
        user: passwords.digest(&["root".as_bytes()]),
        address: login("", &Bytes::new()).address,
    }
}

#[tokio::test]
async fn only_the_right_password_matches_its_hash() {
    let (passwords, hash) = with_hash("right").await;
    assert!(hash.starts_with(b"$2a$04$") && is_hash(&hash));
    assert_ne!(passwords.hash("right".into()).await.unwrap(), hash, "each hash has its own salt");
    for (password, is_right) in [("right", true), ("wrong", false), ("", false), ("right", true)] {
        assert_eq!(passwords.verify(login(password, &hash)).await, Ok(is_right), "{password}");
    }
    assert!(passwords.turns.is_empty());
}

#[tokio::test]
async fn a_password_of_73_bytes_is_not_hashed_and_a_login_compares_72() {
    let longest = "a".repeat(72);
    let longer = "a".repeat(73);
    let (passwords, hash) = with_hash(&longest).await;
    assert_eq!(passwords.verify(login(&longest, &hash)).await, Ok(true));
    assert_eq!(passwords.verify(login(&longer, &hash)).await, Ok(true));
    let other = format!("{}ba", "a".repeat(71));
    assert_eq!(passwords.verify(login(&other, &hash)).await, Ok(false));
    assert_eq!(passwords.hash(longer).await, Err(PasswordError::TooLong));
}

#[tokio::test]
async fn an_unknown_user_junk_and_an_absurd_cost_match_nothing() {
    let (passwords, hash) = with_hash("").await;
    let absurd = Bytes::from(str::from_utf8(&hash).unwrap().replace("$04$", "$31$"));
    let junk = Bytes::from(vec![0xff; 60]);
    assert!(is_hash(&absurd) && !is_hash(&junk) && !is_hash(b""));
    for stored in [None, Some(Bytes::new()), Some(junk), Some(absurd)] {
        assert_eq!(passwords.verify(Login { hash: stored, ..login("", &hash) }).await, Ok(false));
    }
}

#[tokio::test]
async fn a_repeated_login_needs_no_thread_until_the_password_changes() {
    let (passwords, hash) = with_hash("old").await;
    assert_eq!(passwords.verify(login("old", &hash)).await, Ok(true));
    assert_eq!(passwords.verify(login("old", &hash)).now_or_never(), Some(Ok(true)));
    let changed = passwords.hash("new".into()).await.unwrap();
    assert_eq!(passwords.verify(login("old", &changed)).await, Ok(false));
}

#[tokio::test]
async fn parallel_right_logins_all_succeed() {
    let (passwords, hash) = with_hash("right").await;
    let outcomes = join_all((0..100).map(|_| passwords.verify(login("right", &hash)))).await;
    assert_eq!(outcomes, vec![Ok(true); 100]);
}

#[tokio::test]
async fn parallel_guesses_get_no_more_answers_than_guesses_in_a_row() {
    let (passwords, hash) = with_hash("right").await;
    let began = Instant::now();
    let guesses = (0..100).map(|guess| passwords.verify(login(&format!("guess {guess}"), &hash)));
    let outcomes = join_all(guesses).await;
    let answered = outcomes.iter().filter(|it| **it == Ok(false)).count();
    let refused = outcomes.iter().filter(|it| matches!(it, Err(PasswordError::TooMany(_)))).count();
    let allowed = f64::from(FREE_FAILURES) + began.elapsed().div_duration_f64(INTERVAL);
    assert!(answered as f64 <= allowed, "{answered} answers, {allowed} allowed");
    assert_eq!(answered + refused, 100);
}

#[tokio::test]
async fn a_remembered_login_waits_for_the_throttle_but_not_at_another_address() {
    let (passwords, hash) = with_hash("right").await;
    assert_eq!(passwords.verify(login("right", &hash)).await, Ok(true));
    for _ in 0..1000 {
        passwords.throttle.lock().charge(caller(&passwords), Instant::now());
    }
    let refused = passwords.verify(login("right", &hash)).await;
    assert!(matches!(refused, Err(PasswordError::TooMany(_))), "{refused:?}");
    let address = IpAddr::from([192, 0, 2, 2]);
    assert_eq!(passwords.verify(Login { address, ..login("right", &hash) }).await, Ok(true));
}

#[tokio::test]
async fn a_repeated_wrong_password_counts_once_for_each_address_and_stored_hash() {
    let (passwords, hash) = with_hash("new").await;
    let outcomes = join_all((0..100).map(|_| passwords.verify(login("old", &hash)))).await;
    assert_eq!(outcomes, vec![Ok(false); 100]);
    assert!(passwords.throttle.lock().delay(caller(&passwords), Instant::now()).is_zero());
    assert_eq!(passwords.verify(login("old", &hash)).now_or_never(), Some(Ok(false)));

    let elsewhere = Caller { address: IpAddr::from([192, 0, 2, 2]), ..caller(&passwords) };
    let digest = passwords.digest(&[b"root", &hash, b"old"]);
    let attempt = passwords.add_address(digest, elsewhere.address);
    assert!(matches!(
        passwords.decide_and_charge(elsewhere, digest, attempt, Instant::now()),
        LoginStep::Hash(_)
    ));

    let reverted = passwords.hash("old".into()).await.unwrap();
    assert_eq!(passwords.verify(login("old", &reverted)).await, Ok(true));

    for _ in 0..1000 {
        passwords.throttle.lock().charge(caller(&passwords), Instant::now());
    }
    let refused = passwords.verify(login("old", &hash)).await;
    assert!(matches!(refused, Err(PasswordError::TooMany(_))), "it reveals what others have tried");
}

#[tokio::test]
async fn a_cancelled_guess_counts_as_a_failure() {
    let (passwords, hash) = with_hash("right").await;
    let began = Instant::now();
    for guess in 0..FREE_FAILURES {
        assert_ne!(
            passwords.verify(login(&guess.to_string(), &hash)).now_or_never(),
            Some(Ok(true))
        );
    }
    assert!(passwords.throttle.lock().delay(caller(&passwords), began) >= INTERVAL);
    assert!(passwords.turns.is_empty());
}

#[test]
fn the_remembered_logins_are_bounded_and_keep_those_in_use() {
    let mut logins = RecentLogins::default();
    logins.insert(0);
    for digest in 1..5 * REMEMBERED as u128 {
        logins.insert(digest);
        assert!(logins.touch(0));
    }
    assert!(!logins.touch(1));
    assert!(logins.newer.len() + logins.older.len() <= 2 * REMEMBERED);
}
