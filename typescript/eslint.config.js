import js from '@eslint/js';
import typescript from 'typescript-eslint';

/** The classes that call `shareClass`, and those of the platform. */
const SHARED = 'AppError|GiveUp|Job|NdArray|ProviderLost|Reply|Retry|Serving|SinewError';
const BUILT_IN = 'ArrayBuffer|Blob|Boolean|Date|Error|Map|Number|Object|String|SyntaxError|Uint8Array|URL';

const PER_COPY = [
  `BinaryExpression[operator='instanceof'][right.name!=/^(${SHARED}|${BUILT_IN})$/]`,
  "MemberExpression[property.type='PrivateIdentifier'][object.type!='ThisExpression']",
  ":matches(Program, ExportNamedDeclaration) > VariableDeclaration[kind='let']",
  ':matches(Program, ExportNamedDeclaration) > VariableDeclaration > * > NewExpression[callee.name=/Map|Set/]',
  "CallExpression[callee.name='Symbol']",
].map((selector) => ({ selector, message: 'Each copy of the package has its own. See src/copies.ts.' }));

export default [
  { ignores: ['dist'] },
  js.configs.recommended,
  { rules: { eqeqeq: 'error', 'no-undef': 'off', 'max-lines': ['error', 400] } },
  ...typescript.configs.strictTypeChecked.map((config) => ({ ...config, files: ['src/**/*.ts'] })),
  {
    files: ['src/**/*.ts'],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    rules: {
      '@typescript-eslint/restrict-template-expressions': ['error', { allowNumber: true }],

      'no-restricted-syntax': ['error', ...PER_COPY],

      // An error is passed on as it was thrown.
      '@typescript-eslint/prefer-promise-reject-errors': ['error', { allowThrowingUnknown: true }],

      // As in `json<Order>()`, the caller names the type of a payload.
      '@typescript-eslint/no-unnecessary-type-parameters': 'off',
    },
  },
];
