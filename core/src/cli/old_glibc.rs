//! Lets a program that was built on Debian 12 run with glibc 2.34, as on RHEL 9 and Ubuntu 22.04.

/// The static libstdc++ calls this for `std::random_device`. It is all that the program would need
/// of glibc 2.36, and the linker prefers this definition.
#[expect(unsafe_code, reason = "the function must have the name that libstdc++ calls")]
// SAFETY: the signature is that of `uint32_t arc4random(void)`, and the numbers are as secure.
#[unsafe(no_mangle)]
extern "C" fn arc4random() -> u32 {
    rand::random()
}
