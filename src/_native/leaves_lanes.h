/* SHA-256 (FIPS 180-4) of eight chunks at once, for x86 CPUs that have AVX2 but no SHA extensions.
 *
 * Each chunk has one lane of every vector, so the rounds are those of the standard. Include this after leaves.h, which
 * has the constants. */
#if defined(__x86_64__) && defined(__GNUC__)

typedef uint32_t leaves_words __attribute__((vector_size(32)));
#define LEAVES_ROTATED(x, bits) ((x) >> (bits) | (x) << (32 - (bits)))

/* Return whether the CPU has AVX2, and the OS saves its registers. */
static int leaves_has_lanes(void) {
  unsigned a, b, c, d;
  if (!__get_cpuid(1, &a, &b, &c, &d) || !(c & bit_OSXSAVE)) return 0;
  __asm__ volatile("xgetbv" : "=a"(a), "=d"(d) : "c"(0));
  return (a & 6) == 6 && __get_cpuid_count(7, 0, &a, &b, &c, &d) && b & bit_AVX2;
}

/* Load the 16 big-endian words of eight blocks, which are `stride` bytes apart. This transposes them. */
__attribute__((target("avx2"))) static inline void leaves_load(leaves_words w[16], const uint8_t *block,
                                                               size_t stride) {
  const __m256i order = _mm256_broadcastsi128_si256(_mm_set_epi64x(0x0c0d0e0f08090a0bULL, 0x0405060700010203ULL));
  for (int quarter = 0; quarter < 4; quarter++, block += 16, w += 4) {
    __m256i rows[4];
    for (int row = 0; row < 4; row++) {
      const __m256i low = _mm256_castsi128_si256(_mm_loadu_si128((const __m128i *)(block + row * stride)));
      const __m128i high = _mm_loadu_si128((const __m128i *)(block + (row + 4) * stride));
      rows[row] = _mm256_shuffle_epi8(_mm256_inserti128_si256(low, high, 1), order);
    }
    const __m256i a = _mm256_unpacklo_epi32(rows[0], rows[1]), b = _mm256_unpackhi_epi32(rows[0], rows[1]);
    const __m256i c = _mm256_unpacklo_epi32(rows[2], rows[3]), d = _mm256_unpackhi_epi32(rows[2], rows[3]);
    w[0] = (leaves_words)_mm256_unpacklo_epi64(a, c), w[1] = (leaves_words)_mm256_unpackhi_epi64(a, c);
    w[2] = (leaves_words)_mm256_unpacklo_epi64(b, d), w[3] = (leaves_words)_mm256_unpackhi_epi64(b, d);
  }
}

/* Process one 64-byte block of each of the eight chunks. */
__attribute__((target("avx2"))) static void leaves_blocks(leaves_words state[8], const uint8_t *block, size_t stride) {
  leaves_words w[16];
  leaves_load(w, block, stride);
  leaves_words a = state[0], b = state[1], c = state[2], d = state[3];
  leaves_words e = state[4], f = state[5], g = state[6], h = state[7];
  _Pragma("GCC unroll 64") for (int step = 0; step < 64; step++) {
    if (step >= 16) {
      const leaves_words x = w[(step + 1) & 15], y = w[(step + 14) & 15];
      w[step & 15] += (LEAVES_ROTATED(x, 7) ^ LEAVES_ROTATED(x, 18) ^ x >> 3) + w[(step + 9) & 15] +
                      (LEAVES_ROTATED(y, 17) ^ LEAVES_ROTATED(y, 19) ^ y >> 10);
    }
    const leaves_words first = h + (LEAVES_ROTATED(e, 6) ^ LEAVES_ROTATED(e, 11) ^ LEAVES_ROTATED(e, 25)) +
                               (g ^ (e & (f ^ g))) + leaves_constants[step] + w[step & 15];
    const leaves_words second =
        (LEAVES_ROTATED(a, 2) ^ LEAVES_ROTATED(a, 13) ^ LEAVES_ROTATED(a, 22)) + (b ^ ((a ^ b) & (b ^ c)));
    h = g, g = f, f = e, e = d + first, d = c, c = b, b = a, a = first + second;
  }
  state[0] += a, state[1] += b, state[2] += c, state[3] += d;
  state[4] += e, state[5] += f, state[6] += g, state[7] += h;
}

/* Hash the eight consecutive chunks of `size` bytes (a multiple of 64) in `data`, and write their digests to `made`. */
__attribute__((target("avx2"))) static void leaves_lanes(const uint8_t *data, size_t size, uint8_t *made) {
  static const uint32_t initial[8] = {0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a,
                                      0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19};
  leaves_words state[8];
  uint8_t end[64] = {0x80};
  for (int byte = 0; byte < 8; byte++) end[63 - byte] = (uint8_t)((uint64_t)size * 8 >> 8 * byte);
  for (int word = 0; word < 8; word++) state[word] = (leaves_words)_mm256_set1_epi32((int)initial[word]);
  for (size_t at = 0; at < size; at += 64) leaves_blocks(state, data + at, size);
  leaves_blocks(state, end, 0);
  for (int lane = 0; lane < 8; lane++)
    for (int byte = 0; byte < 32; byte++) *made++ = (uint8_t)(state[byte / 4][lane] >> (24 - 8 * (byte % 4)));
}

#else
static int leaves_has_lanes(void) { return 0; }
static void leaves_lanes(const uint8_t *data, size_t size, uint8_t *made) { (void)data, (void)size, (void)made; }
#endif
